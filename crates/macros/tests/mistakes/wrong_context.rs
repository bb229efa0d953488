use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    // error: is `&mut Turn<Self>`
    fn add(&mut self, _: &mut Context<Self>) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
