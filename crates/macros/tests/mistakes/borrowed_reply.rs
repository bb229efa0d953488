use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[query(public)]
    // error: return an owned, concrete type
    fn count(&self) -> &u32 {
        &self.0
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.count());
}
