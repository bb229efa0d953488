//! Long random inputs by number, for runs without a fuzzer.

/// The input with this number. Its length varies a little, because a target may draw from the length.
pub fn random_input(number: u64) -> Vec<u8> {
    let mut state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let next = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };

    (0..4_000 + number % 4).map(next).collect()
}
