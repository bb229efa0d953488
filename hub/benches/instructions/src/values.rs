//! Encodes a large `Vec<u8>`, and decodes it again.

use process_hub::State;

use crate::{LARGE_BYTES, LARGE_VALUES, Result, counted};

pub fn round_trips() -> Result<usize> {
    let value: Vec<u8> = (0..=u8::MAX).cycle().take(LARGE_BYTES).collect();
    let mut decoded: Vec<u8> = Vec::new();
    counted(&mut || {
        for _ in 0..LARGE_VALUES {
            decoded = State::of(&value)?.read()?;
        }
        Ok(())
    })?;

    assert!(decoded == value);
    Ok(LARGE_VALUES)
}
