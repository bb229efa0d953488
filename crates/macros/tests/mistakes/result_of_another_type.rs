use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[derive(serde::Serialize, serde::Deserialize)]
struct Charge;

impl process_hub::durable::Activity for Charge {
    const NAME: &'static str = "charge";
    type Output = String;

    async fn run(self, _: &process_hub::durable::Attempt) -> Result<String, process_hub::durable::ActivityError> {
        Ok("receipt".into())
    }
}

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    fn add(&mut self) {}

    #[result]
    // error: mismatched types
    fn charged(&mut self, _: Charge, _: Result<(), process_hub::durable::Failure>) {}
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
