// error: use a `ChildAddress`
#[derive(serde::Serialize)]
struct Agent {
    rival: process_hub::ChildRef<Agent>,
}

fn main() {}
