//! Reads around bad blocks. A block that the disk permanently refuses is read as zeros, which every checksum
//! reports as damage. The blocks around it stay usable.
//!
//! Any other failure (no memory, no descriptors, a missing disk) stays an error.

use std::io;

use runtime::{Buffer, BufferMut, File, is_unreadable};

use crate::format::BLOCK;

const EIO: i32 = 5;

/// Bytes that were read, with zeros where the disk refused.
pub(crate) struct Salvaged {
    pub(crate) bytes: Buffer,
    /// The offsets in the file of the blocks that it refused, ascending.
    pub(crate) refused: Vec<u64>,
    /// The error for the last of them.
    pub(crate) error: Option<io::Error>,
}

/// The error to report for a block that was refused earlier.
pub(crate) fn refusal() -> io::Error {
    io::Error::from_raw_os_error(EIO)
}

/// Reads `len` bytes at `offset`, or fewer at the end of the file. If the disk refuses, reads block by block,
/// so a block counts as unreadable only after two attempts. After `refused_max` such blocks, the rest is
/// zeros.
///
/// # Errors
/// Any failure other than an unreadable block.
pub(crate) async fn read<F: File>(
    file: &F,
    offset: u64,
    len: usize,
    refused_max: usize,
) -> io::Result<Salvaged> {
    match file.read_at(offset, len).await {
        Err(error) if is_unreadable(&error) => by_blocks(file, offset, len, refused_max).await,
        read => Ok(Salvaged { bytes: read?, refused: Vec::new(), error: None }),
    }
}

async fn by_blocks<F: File>(file: &F, offset: u64, len: usize, refused_max: usize) -> io::Result<Salvaged> {
    let len = usize::try_from(file.file_bytes().saturating_sub(offset)).map_or(len, |left| left.min(len));
    let mut bytes = BufferMut::zeroed(len);
    let (mut refused, mut error) = (Vec::new(), None);
    let mut done = 0;
    while done < len && refused.len() < refused_max {
        let at = offset + done as u64;
        let block_end = usize::try_from(at % BLOCK as u64).map_or(BLOCK, |into| BLOCK - into);
        let here = block_end.min(len - done);
        match file.read_at(at, here).await {
            Ok(block) => bytes[done..done + block.len()].copy_from_slice(&block),
            Err(refusal) if is_unreadable(&refusal) => {
                refused.push(at - at % BLOCK as u64);
                error = Some(refusal);
            }
            Err(other) => return Err(other),
        }
        done += here;
    }
    Ok(Salvaged { bytes: bytes.freeze().slice(0..len), refused, error })
}
