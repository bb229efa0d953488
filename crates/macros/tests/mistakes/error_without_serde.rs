use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call(public)]
    // error: cannot be an argument or a reply
    fn add(&mut self) -> Result<(), std::io::Error> {
        Ok(())
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
