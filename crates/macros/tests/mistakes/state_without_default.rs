use process_hub::prelude::*;

#[derive(serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
// error: `Cart` cannot be the state of a durable child
impl Cart {
    #[call]
    fn add(&mut self) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
