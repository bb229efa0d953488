use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

// error: add `kind = "…"`
#[process_hub::durable]
impl Cart {
    #[call]
    fn add(&mut self) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
