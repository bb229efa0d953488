//! Repeats one operation, for `hub/benches/count`. All nodes share one thread, a virtual clock and a network in memory, so
//! the count of instructions does not depend on the machine's speed or load.
//!
//! This program must compile against earlier commits, so it uses only their interface.

mod embedded;
mod growth;
mod memory;
mod typed;
mod values;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CALLS: usize = 10_000;
const CHILDREN: usize = 500;
const LARGE_VALUES: usize = 10;
const LARGE_BYTES: usize = 500 << 10;

/// Callgrind counts only inside this function, which it finds by its name.
#[inline(never)]
fn counted(work: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    // Keeps the call from becoming a jump, after which callgrind would not see this function end.
    std::hint::black_box(work())
}

/// Prints how many operations it has counted.
fn main() -> Result<()> {
    let operations = match std::env::args().nth(1).as_deref() {
        Some("local_call") => typed::calls("n1")?,
        Some("remote_call") => typed::calls("n2")?,
        Some("remote_cast") => typed::casts(1)?,
        Some("remote_cast_to_many") => typed::casts(CHILDREN)?,
        Some("start") => typed::starts()?,
        Some("start_in_a_batch") => typed::batches()?,
        Some("move") => typed::moves()?,
        Some("embedded_local_call") => embedded::calls("n1")?,
        Some("embedded_remote_call") => embedded::calls("n2")?,
        Some("large_vec") => values::round_trips()?,
        Some("large_remote_call") => typed::large_calls()?,
        Some(name) if let Some((operation, size)) = name.split_once("_among_") => {
            growth::run(operation, size.parse()?)?
        }
        _ => return Err("name an operation: run this program through hub/benches/count".into()),
    };

    println!("{operations}");
    Ok(())
}
