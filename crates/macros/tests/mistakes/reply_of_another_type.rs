use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart", reply = u32)]
impl Cart {
    #[call]
    // error: mismatched types
    fn add(&mut self) -> bool {
        true
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
