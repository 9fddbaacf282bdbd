//! Pins keep the decompressed blocks that a reader borrows from, whatever the cache evicts meanwhile.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use elsa::FrozenMap;

use crate::mmap::{Spill, Spilled};

/// A reader holds this much that it has decompressed itself. Further blocks go to a temporary file, whose memory the system can
/// take back: one command may read more than fits into memory.
const OWN_BYTES_MAX: usize = 16 << 20;

/// Names a block: the address of its file's bytes, and its number.
pub(crate) type BlockId = (usize, usize);

/// The blocks of one reader. A clone has none.
#[derive(Default)]
pub(crate) struct Pins {
    blocks: FrozenMap<BlockId, Arc<[u8]>, foldhash::fast::FixedState>,
    own_bytes: Cell<usize>,
    spill: OnceCell<Option<Spill>>,
    spilled: RefCell<foldhash::HashMap<BlockId, Spilled>>,
}

impl Pins {
    pub fn get(&self, id: BlockId) -> Option<&[u8]> {
        self.blocks
            .get(&id)
            .or_else(|| Some(self.spill.get()?.as_ref()?.get(self.spilled.borrow().get(&id)?)))
    }

    /// Pins a block of the cache.
    pub fn share(&self, id: BlockId, block: Arc<[u8]>) -> &[u8] {
        self.blocks.insert(id, block)
    }

    /// Keeps a block that the reader has decompressed itself, of the file at `path`.
    pub fn own(&self, id: BlockId, block: &[u8], path: &Path) -> &[u8] {
        let create =
            || [path.parent()?, &std::env::temp_dir()].into_iter().find_map(|dir| Spill::create(dir).ok());
        if self.own_bytes.get() >= OWN_BYTES_MAX
            && let Some(spill) = self.spill.get_or_init(create)
            && let Ok(place) = spill.push(block)
        {
            return spill.get(self.spilled.borrow_mut().entry(id).or_insert(place));
        }
        self.own_bytes.set(self.own_bytes.get() + block.len());
        self.share(id, block.into())
    }

    /// Lets all blocks go.
    #[inline]
    pub fn release(&mut self) {
        if !self.blocks.as_mut().is_empty() {
            *self = Pins::default();
        }
    }
}

impl Clone for Pins {
    fn clone(&self) -> Pins {
        Pins::default()
    }
}

impl fmt::Debug for Pins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pins")
    }
}
