use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    // error: unknown option
    #[call(pubilc)]
    fn add(&mut self) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
