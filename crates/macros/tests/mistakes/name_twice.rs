use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    fn add(&mut self) {}

    #[call(alias = "add")]
    // error: `add` has the written name "add" too
    fn put(&mut self) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.put());
}
