use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

struct Item;

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call(public)]
    // error: `Item` cannot be an argument or a reply
    fn add(&mut self, _item: Item, _count: u32) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add(Item, 1));
}
