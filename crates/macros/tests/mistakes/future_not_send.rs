use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(u32);

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call]
    // error: future cannot be sent between threads safely
    async fn add(&mut self, ctx: &mut Turn<Self>) {
        let count = std::rc::Rc::new(1);
        ctx.sleep(std::time::Duration::ZERO).await;
        self.0 += *count;
    }
}

fn main() {
    let _ = |child: DurableRef<Cart>| drop(child.add());
}
