use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[query]
    // error: a query only reads the state
    fn count(&mut self) -> u32 {
        self.0
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.count());
}
