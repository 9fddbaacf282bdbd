//! What the log's snapshot record says: which files are the state of a group.

use bytemuck::{Pod, Zeroable};
use raft::{EntryId, GroupId, Index, Term};

use crate::format::file::{MEMBERSHIP_BYTES_MAX, read_pod};
use crate::format::name::SnapshotName;

/// The most files of a checkpoint.
pub const FILES_MAX: usize = 16_384;
/// The most files that a manifest of version 0 has, which releases up to 0.3.0 read.
pub const RELEASED_FILES_MAX: usize = 8;

/// No sum of sizes overflows below this.
const FILE_BYTES_MAX: u64 = 1 << 48;
const MAGIC: [u8; 4] = *b"RSMF";
const VERSION: u32 = 1;

/// One file of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileReference {
    /// The file.
    pub name: SnapshotName,
    /// Its size.
    pub bytes: u64,
    /// About the size that it would have without compression. Where that is not known, it equals `bytes`.
    pub plain_bytes: u64,
    /// Its footer's checksum, which covers all of it.
    pub checksum: u32,
}

impl FileReference {
    /// A file of which only its name, its size and its checksum are known.
    pub fn new(name: SnapshotName, bytes: u64, checksum: u32) -> FileReference {
        FileReference { name, bytes, plain_bytes: bytes, checksum }
    }
}

/// Files whose ranges of keys follow each other without overlap.
pub type Run = Vec<FileReference>;

/// The body of the log's snapshot record: once that is durable, this is the group's state at `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The group.
    pub group: GroupId,
    /// The last entry whose effect is in it.
    pub id: EntryId,
    /// The membership in force at that entry, at most [`MEMBERSHIP_BYTES_MAX`]; opaque here.
    pub membership: Vec<u8>,
    /// The runs, newest first, with 1 to [`FILES_MAX`] files in all.
    pub runs: Vec<Run>,
    /// About how many plain bytes of these files are deleted or replaced by newer ones. Releases before 0.3.0 read only 0.
    pub dead_bytes: u64,
}

/// The bytes are not a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a snapshot manifest: {problem} at byte {offset}")]
pub struct ManifestError {
    /// Where, in bytes from its start.
    pub offset: usize,
    /// What is wrong.
    pub problem: &'static str,
}

#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct Header {
    magic: [u8; 4],
    version: u32,
    checksum: u32,
    group: u32,
    index: u64,
    term: u64,
    membership_bytes: u32,
    runs: u32,
    dead_bytes: u64,
}

#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct SortedFile {
    index: u64,
    term: u64,
    saved_bytes: u64,
    bytes: u64,
    build: u32,
    checksum: u32,
    continues_run: u64,
}

const HEADER_BYTES: usize = size_of::<Header>();
const RUN_BYTES: usize = size_of::<SortedFile>();
const CHECKSUM_END: usize = std::mem::offset_of!(Header, checksum) + 4;
const _: () = assert!(HEADER_BYTES == 48 && RUN_BYTES == 48 && CHECKSUM_END == 12);

/// The longest encoding of a manifest.
pub const MANIFEST_BYTES_MAX: usize = HEADER_BYTES + FILES_MAX * RUN_BYTES + MEMBERSHIP_BYTES_MAX;

impl Manifest {
    /// Its files. Of those that have a key, the first has its value.
    pub fn files(&self) -> impl DoubleEndedIterator<Item = &FileReference> + Clone {
        self.runs.iter().flatten()
    }

    /// The size of its files.
    pub fn bytes(&self) -> u64 {
        self.files().map(|file| file.bytes).fold(0, u64::saturating_add)
    }

    /// The same without compression.
    pub fn plain_bytes(&self) -> u64 {
        self.files().map(|file| file.plain_bytes).fold(0, u64::saturating_add)
    }

    /// Whether version 0 can express it.
    pub fn has_released_form(&self) -> bool {
        self.runs.len() <= RELEASED_FILES_MAX
            && self.runs.iter().all(|run| matches!(run[..], [file] if file.plain_bytes == file.bytes))
    }

    /// The bytes, as `FORMAT.md` has them.
    ///
    /// # Panics
    ///
    /// When a bound named at the fields is exceeded.
    pub fn encode(&self) -> Vec<u8> {
        let files = self.files().count();
        assert!((1..=FILES_MAX).contains(&files), "1 to {FILES_MAX} files");
        assert!(self.membership.len() <= MEMBERSHIP_BYTES_MAX, "a membership is small");
        let header = Header {
            magic: MAGIC,
            version: if self.has_released_form() { 0 } else { VERSION },
            checksum: 0,
            group: self.group.0,
            index: self.id.index.0,
            term: self.id.term.0,
            membership_bytes: u32::try_from(self.membership.len()).expect("bounded above"),
            runs: u32::try_from(files).expect("bounded above"),
            dead_bytes: self.dead_bytes,
        };
        let mut out = bytemuck::bytes_of(&header).to_vec();
        for (place, FileReference { name, bytes, plain_bytes, checksum }) in
            self.runs.iter().flat_map(|run| run.iter().enumerate())
        {
            assert!(name.group == self.group && name.id <= self.id, "a run is part of its group's state");
            let run = SortedFile {
                index: name.id.index.0,
                term: name.id.term.0,
                saved_bytes: plain_bytes - bytes,
                bytes: *bytes,
                build: name.build,
                checksum: *checksum,
                continues_run: u64::from(place > 0),
            };
            out.extend_from_slice(bytemuck::bytes_of(&run));
        }
        out.extend_from_slice(&self.membership);
        let sum = crc32fast::hash(&out[CHECKSUM_END..]);
        out[CHECKSUM_END - 4..CHECKSUM_END].copy_from_slice(&sum.to_le_bytes());
        out
    }

    /// Decodes what [`Manifest::encode`] wrote; `bytes` are exactly that.
    ///
    /// # Errors
    ///
    /// [`ManifestError`]: the record that holds it is damaged or newer than this program.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let bad = |offset, problem| ManifestError { offset, problem };
        let ensure = |holds: bool, offset, problem| if holds { Ok(()) } else { Err(bad(offset, problem)) };
        let header: Header = read_pod(bytes).ok_or(bad(bytes.len(), "it is cut off"))?;
        ensure(header.magic == MAGIC, 0, "the magic is wrong")?;
        ensure(header.checksum == crc32fast::hash(&bytes[CHECKSUM_END..]), 8, "the checksum does not match")?;
        ensure(header.version <= VERSION, 4, "the version is newer than this program")?;
        let runs = usize::try_from(header.runs).unwrap_or(usize::MAX);
        ensure((1..=FILES_MAX).contains(&runs), 36, "the number of runs is out of bounds")?;
        let membership_bytes = usize::try_from(header.membership_bytes).unwrap_or(usize::MAX);
        ensure(membership_bytes <= MEMBERSHIP_BYTES_MAX, 32, "the membership's length is out of bounds")?;
        let runs_end = HEADER_BYTES + runs * RUN_BYTES;
        ensure(bytes.len() == runs_end + membership_bytes, 32, "the lengths do not fit")?;

        let group = GroupId(header.group);
        let id = EntryId { term: Term(header.term), index: Index(header.index) };
        let mut references: Vec<Run> = Vec::new();
        for (number, bytes) in bytes[HEADER_BYTES..runs_end].as_chunks::<RUN_BYTES>().0.iter().enumerate() {
            let at = HEADER_BYTES + number * RUN_BYTES;
            let run: SortedFile = bytemuck::pod_read_unaligned(bytes);
            let run_id = EntryId { term: Term(run.term), index: Index(run.index) };
            let plain_bytes = run
                .bytes
                .checked_add(run.saved_bytes)
                .filter(|bytes| *bytes <= FILE_BYTES_MAX)
                .ok_or(bad(at + 16, "a size is out of bounds"))?;
            ensure(run_id <= id, at, "a run is newer than the snapshot")?;
            let name = SnapshotName { group, id: run_id, build: run.build };
            let file = FileReference { name, bytes: run.bytes, plain_bytes, checksum: run.checksum };
            match (run.continues_run, references.last_mut()) {
                (0, _) => references.push(vec![file]),
                (1, Some(run)) => run.push(file),
                _ => return Err(bad(at + 40, "a file belongs to no run")),
            }
        }
        let manifest = Manifest {
            group,
            id,
            membership: bytes[runs_end..].to_vec(),
            runs: references,
            dead_bytes: header.dead_bytes,
        };
        ensure(manifest.has_released_form() == (header.version == 0), 4, "the files do not fit the version")?;
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> EntryId {
        EntryId { term: Term(term), index: Index(index) }
    }

    fn manifest() -> Manifest {
        let run = |term, index, build| FileReference {
            name: SnapshotName { group: GroupId(3), id: id(term, index), build },
            plain_bytes: 16_384,
            bytes: 8192 * u64::from(build + 1),
            checksum: 0xdead_beef,
        };
        let runs = vec![vec![run(7, 42, 1), run(5, 9, 1)], vec![run(6, 40, 0)]];
        Manifest { group: GroupId(3), id: id(7, 42), membership: b"1,2,3".to_vec(), runs, dead_bytes: 70_000 }
    }

    #[test]
    fn a_manifest_survives_a_round_trip() {
        let bytes = manifest().encode();
        assert_eq!(Manifest::decode(&bytes), Ok(manifest()));
        assert!(bytes.len() <= MANIFEST_BYTES_MAX);
    }

    #[test]
    fn every_bit_flip_and_every_cut_is_found() {
        let bytes = manifest().encode();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Manifest::decode(&damaged).is_err(), "bit {bit}");
        }
        for end in 0..bytes.len() {
            assert!(Manifest::decode(&bytes[..end]).is_err(), "cut at {end}");
        }
    }
}
