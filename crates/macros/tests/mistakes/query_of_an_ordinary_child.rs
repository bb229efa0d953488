use process_hub::prelude::*;

#[derive(Default)]
struct Game(u32);

#[process_hub::child(kind = "game", handover = false)]
impl Game {
    // error: an ordinary child has only `#[call]`
    #[query]
    fn score(&self) -> u32 {
        self.0
    }
}

fn main() {
    let _ = |child: ChildRef<Game>| drop(child.score());
}
