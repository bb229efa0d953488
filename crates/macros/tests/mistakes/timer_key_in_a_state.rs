// error: name the timer
#[derive(serde::Serialize)]
struct Lot {
    close: Option<process_hub::TimerKey>,
}

fn main() {}
