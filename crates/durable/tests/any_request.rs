//! Runs the fuzz target for the requests that a shard receives.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

#[path = "../../../fuzz/bodies/durable_operations.rs"]
mod body;

/// Six valid requests, then a call below its caller's floor and one with an unreadable message.
const REQUESTS: &[u8] = include_bytes!("../../../fuzz/seeds/durable_operations/each_operation");

#[tokio::test]
async fn mutated_requests_are_answered_or_rejected() {
    let mut target = body::Target::start().await;
    let mut random = ChaCha8Rng::seed_from_u64(1);
    assert_eq!(target.run(REQUESTS).await, 6);

    let mut readable = 0;
    while readable < 40 {
        let mut bytes = REQUESTS.to_vec();
        bytes[random.random_range(0..REQUESTS.len())] = random.random();
        readable += usize::from(target.run(&bytes).await > 0);
    }
}
