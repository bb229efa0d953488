use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call(public)]
    // error: take an owned, concrete type
    fn add(&mut self, _item: &str) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add("tea"));
}
