//! What checksums do not prove: the shape of a file's items, their order, and that their counts are right.

use crate::error::{Damage, ensure};
use crate::file::block::Block;
use crate::file::hash::key_hash;
use crate::file::index::IndexView;
use crate::file::key_blocks::Brief;
use crate::file::layout::Summary;
use crate::format::file::IndexEntry;

/// What `verify` proves beyond checksums: shape, order and counts of the items.
#[derive(Default)]
pub(crate) struct OrderCheck {
    previous: Option<Vec<u8>>,
    items: u64,
    keys_bytes: u64,
    values_bytes: u64,
    /// The checksums of what the key blocks must have, and of what they have.
    briefs: [crc32fast::Hasher; 2],
}

impl OrderCheck {
    /// Takes the next block, which is `number` of the index and has this entry there.
    pub fn block(
        &mut self,
        summary: &Summary,
        entry: &IndexEntry,
        index: &IndexView<'_>,
        number: usize,
        filters: &[u8],
        block: &Block<'_>,
    ) -> Result<(), Damage> {
        let offset = entry.block_offset;
        if let Some(Ok(first)) = block.items().next()
            && first.key != index.key(number)
        {
            return Err(Damage::new(offset, "a block starts with another key than the index says"));
        }
        block.check_directory()?;
        for item in block.items() {
            let item = item?;
            if number >= index.len() {
                [item.key, item.value].into_iter().for_each(|piece| self.briefs[1].update(piece));
                continue;
            }
            if index.len() < index.all_len() {
                let (front, length) = Brief::whole(item.value).encode();
                [item.key, front, &length].into_iter().for_each(|piece| self.briefs[0].update(piece));
            }
            let is_found = index.may_hold(filters, number, key_hash(item.key));
            ensure(is_found, offset, "the filter of a block lacks one of its keys")?;
            let in_order = match &self.previous {
                Some(previous) => previous.as_slice() <= item.key,
                None => summary.first_key.as_deref() == Some(item.key),
            };
            if !in_order {
                return Err(Damage::new(offset, "the keys of a block are not in order"));
            }
            let previous = self.previous.get_or_insert_default();
            previous.clear();
            previous.extend_from_slice(item.key);
            self.items += 1;
            self.keys_bytes += item.key.len() as u64;
            self.values_bytes += item.value.len() as u64;
        }
        Ok(())
    }

    /// After the last block.
    pub fn end(&self, summary: &Summary) -> Result<(), Damage> {
        let Summary { items, keys_bytes, values_bytes, last_key, file_bytes, .. } = summary;
        let [expected, found] = self.briefs.clone().map(crc32fast::Hasher::finalize);
        ensure(expected == found, *file_bytes, "the key blocks differ from the items")?;
        let counted = (self.items, self.keys_bytes, self.values_bytes, &self.previous);
        let agrees = counted == (*items, *keys_bytes, *values_bytes, last_key);
        if agrees {
            Ok(())
        } else {
            Err(Damage::new(*file_bytes, "the counts of the meta section are wrong"))
        }
    }
}
