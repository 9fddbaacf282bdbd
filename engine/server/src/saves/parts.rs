//! The parts of one value, in memory or, if they are many, in temporary files.

use std::io::{self, Write};

use redis::Parts;
use snapshot::Map;
use tempfile::NamedTempFile;

use super::scratch;

/// The bytes of a [`Spool`] that stay in memory.
const MEMORY_BYTES_MAX: usize = 4 << 20;

/// Bytes that are appended, and then read in any order.
#[derive(Default)]
struct Spool {
    len: u64,
    unwritten: Vec<u8>,
    file: Option<NamedTempFile>,
    map: Option<Map>,
}

impl Spool {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.len += bytes.len() as u64;
        self.unwritten.extend_from_slice(bytes);
        if self.unwritten.len() > MEMORY_BYTES_MAX {
            let file = self.file.take().map_or_else(|| NamedTempFile::new_in(scratch::usual_place()), Ok)?;
            self.file.insert(file).write_all(&self.unwritten)?;
            self.unwritten.clear();
        }
        Ok(())
    }

    /// Maps the file and removes its name, so that nothing changes it under the mapping.
    fn seal(&mut self) -> io::Result<()> {
        if let Some(mut file) = self.file.take() {
            file.write_all(&std::mem::take(&mut self.unwritten))?;
            self.map = Some(Map::open(file.path())?);
        }
        Ok(())
    }

    fn bytes(&self) -> &[u8] {
        self.map.as_deref().unwrap_or(&self.unwritten)
    }
}

/// A part's number, and where its bytes start and end.
type Place = [[u8; 8]; 3];

/// The parts of one value, by number.
#[derive(Default)]
pub struct ValueParts {
    places: Spool,
    contents: Spool,
}

impl ValueParts {
    /// Adds a part with a higher number than all before, which is the order of a save.
    pub(super) fn push(&mut self, number: u64, part: &[u8]) -> io::Result<()> {
        let start = self.contents.len;
        self.contents.append(part)?;
        self.places.append([number, start, self.contents.len].map(u64::to_le_bytes).as_flattened())
    }

    /// Makes the parts readable.
    pub(super) fn seal(&mut self) -> io::Result<()> {
        self.places.seal().and_then(|()| self.contents.seal())
    }

    fn starting_at(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let places: &[Place] = self.places.bytes().as_chunks::<8>().0.as_chunks().0;
        let first = places.partition_point(|[number, ..]| u64::from_le_bytes(*number) < from);
        places[first..].iter().map_while(|place| {
            let [number, start, end] = place.map(u64::from_le_bytes);
            Some((
                number,
                self.contents.bytes().get(usize::try_from(start).ok()?..usize::try_from(end).ok()?)?,
            ))
        })
    }
}

impl Parts for ValueParts {
    fn part(&self, _id: u64, number: u64) -> Option<&[u8]> {
        self.starting_at(number).next().filter(|(found, _)| *found == number).map(|(_, part)| part)
    }

    fn parts(&self, _id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        Box::new(self.starting_at(from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_parts_leave_the_memory_and_are_found() {
        let (mut parts, text) = (ValueParts::default(), |number: u64| format!("{number:040}").into_bytes());
        for number in (0..400_000).step_by(2) {
            parts.push(number, &text(number)).unwrap();
            assert!(parts.places.unwritten.len().max(parts.contents.unwritten.len()) <= MEMORY_BYTES_MAX);
        }
        parts.seal().unwrap();
        assert_eq!((parts.part(0, 399_998), parts.part(0, 7)), (Some(&text(399_998)[..]), None));
        assert_eq!(parts.parts(0, 1).filter(|(number, part)| *part == text(*number)).count(), 199_999);
    }
}
