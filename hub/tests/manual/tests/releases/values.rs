//! The types of parameters, and seeded values of them. The values are small and often empty, because those are the
//! ones that look like a value of another type.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::{Deserialize, Serialize};

/// SplitMix64.
pub(super) struct Random(pub(super) u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

pub(super) trait Invent: Debug {
    fn invent(random: &mut Random) -> Self;
}

impl Invent for u32 {
    fn invent(random: &mut Random) -> Self {
        [0, 1, 200, 70_000][random.below(4) as usize]
    }
}

/// Some texts are the names of parameters.
impl Invent for String {
    fn invent(random: &mut Random) -> Self {
        ["", "a", "b", "tea"][random.below(4) as usize].to_owned()
    }
}

impl<T: Invent> Invent for Option<T> {
    fn invent(random: &mut Random) -> Self {
        (random.below(3) > 0).then(|| T::invent(random))
    }
}

impl<T: Invent> Invent for Vec<T> {
    fn invent(random: &mut Random) -> Self {
        (0..random.below(4)).map(|_| T::invent(random)).collect()
    }
}

impl<T: Invent> Invent for BTreeMap<String, T> {
    fn invent(random: &mut Random) -> Self {
        (0..random.below(3))
            .map(|_| (String::invent(random), T::invent(random)))
            .collect()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Order {
    count: u32,
    item: String,
}

impl Invent for Order {
    fn invent(random: &mut Random) -> Self {
        Self { count: u32::invent(random), item: String::invent(random) }
    }
}

/// A struct that needs none of its fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Filter {
    limit: Option<u32>,
}

impl Invent for Filter {
    fn invent(random: &mut Random) -> Self {
        Self { limit: Option::invent(random) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Mode {
    Fast,
    Slow(u32),
}

impl Invent for Mode {
    fn invent(random: &mut Random) -> Self {
        Option::invent(random).map_or(Self::Fast, Self::Slow)
    }
}
