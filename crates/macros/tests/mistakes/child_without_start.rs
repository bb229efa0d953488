use process_hub::prelude::*;

struct Game(u32);

#[process_hub::child(kind = "game", handover = false)]
// error: `Game` cannot be started
impl Game {
    #[call]
    fn add(&mut self) {}
}

fn main() {
    let _ = |child: ChildRef<Game>| drop(child.add());
}
