use process_hub::prelude::*;

#[derive(Default)]
struct Game(u32);

#[process_hub::child(kind = "game")]
// error: add the option `handover` to keep them, or `handover = false`
impl Game {
    #[call]
    fn add(&mut self) {}
}

fn main() {
    let _ = |child: ChildRef<Game>| drop(child.add());
}
