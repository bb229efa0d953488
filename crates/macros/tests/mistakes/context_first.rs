use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    // error: move this parameter to the end
    fn add(&mut self, _: &mut Turn<Self>, _count: u32) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add(1));
}
