use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    // error: callers would get `DurableRef::delete`
    fn delete(&mut self) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.delete());
}
