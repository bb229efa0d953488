//! A file format made of blocks. Each block holds the length of its body, the body's checksum, and the body. A partial
//! block is rejected.

use std::io::{self, Write};

use process_hub_core::__private::files::write_block;
pub(crate) use process_hub_core::__private::files::{BadBlock, read_block as read};

/// Writes a block. Returns its size in bytes, header included.
pub(crate) fn write(to: &mut impl Write, body: &[u8]) -> io::Result<u64> {
    let mut block = Vec::new();
    write_block(body, &mut block).map_err(io::Error::other)?;
    to.write_all(&block)?;
    Ok(block.len() as u64)
}
