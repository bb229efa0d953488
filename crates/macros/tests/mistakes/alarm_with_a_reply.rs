use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    fn add(&mut self) {}

    #[alarm]
    // error: cannot return `bool`
    fn expire(&mut self) -> bool {
        true
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
