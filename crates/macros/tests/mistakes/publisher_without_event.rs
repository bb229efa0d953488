use process_hub::prelude::*;

#[derive(Default)]
struct Game(u32);

#[process_hub::child(kind = "game", handover = false)]
impl Game {
    #[call]
    fn add(&mut self, ctx: &mut Context<Self>) {
        // error: has no `type Event`
        let _ = ctx.publish(&self.0);
    }
}

fn main() {}
