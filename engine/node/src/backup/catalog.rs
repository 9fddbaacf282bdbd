//! `backup.toml`: the catalog of a backup. It is written last, so a directory without it is an incomplete backup.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use raft::{EntryId, GroupId, Index, Term};
use serde::{Deserialize, Serialize};
use snapshot::{FILES_MAX, FileReference, Stage};

use net::ranges::{GroupRange, RangeVersion};
use net::slot::SLOT_COUNT;

use crate::data_dir::MachineId;
use crate::members::{Table, key_of_text};

/// The version of the backup's format. A program reads its own version and older ones.
pub const FORMAT: u32 = 0;
/// The name of the catalog.
pub const FILE_NAME: &str = "backup.toml";
/// The prefix of the last line, which holds the CRC-32 of all earlier lines. Without it, a file that was cut between
/// two groups would be a valid list of fewer groups.
const CHECKSUM: &str = "# crc32 ";
/// The size limit of a catalog. It holds over half a million files.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The catalog of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Catalog {
    /// [`FORMAT`].
    pub format: u32,
    /// The version of the program that wrote it.
    pub ringraft: String,
    /// The cluster's id, in hex.
    pub cluster: String,
    /// The backup has every write that was acknowledged before this Unix time.
    pub began_unix_s: u64,
    /// The backup has no write that was made after this Unix time.
    pub ended_unix_s: u64,
    /// The machine of a program. `None`: the data is Redis's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineId>,
    /// The groups have split or merged, so their files fit no new data directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_moved_slots: bool,
    /// The slots that a partial backup lacks, as inclusive ranges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<(u16, u16)>,
    /// The ranges of a growing map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map: Option<MapRanges>,
    /// The groups, by id.
    #[serde(rename = "group")]
    pub groups: Vec<Group>,
}

/// What the table of groups has said about a growing map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapRanges {
    /// The number of groups that the cluster began with. The handles of a spread map name those.
    pub founded: u32,
    /// The highest id that a range has had.
    pub last_range: u32,
    /// One for each group of the backup.
    #[serde(rename = "range")]
    pub ranges: Vec<MapRange>,
}

/// One range of such a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapRange {
    /// Its group.
    pub group: u32,
    /// Its first key, [as text](crate::members::key_text).
    pub first_key: String,
    /// The count of the changes of its keys.
    pub version: u16,
}

impl MapRanges {
    /// Those of the groups that were saved. `None`: the first key of one is no longer known, as it has been merged away.
    pub fn of(
        saved: &[GroupRange],
        (founded, last_range): (u32, u32),
        first_key: impl Fn(GroupId) -> Option<String>,
    ) -> Option<MapRanges> {
        let range = |GroupRange { group, version, .. }: &GroupRange| {
            Some(MapRange { group: group.0, first_key: first_key(*group)?, version: version.0 })
        };
        Some(MapRanges { founded, last_range, ranges: saved.iter().map(range).collect::<Option<_>>()? })
    }

    /// The table for a restore. `None`: they do not fit the groups.
    pub(super) fn table(&self, groups: &[Group]) -> Option<Table> {
        let range = |Group { id, slots, .. }: &Group| {
            let (own, (first, last)) = (self.ranges.iter().find(|own| own.group == *id)?, *slots.first()?);
            let range = GroupRange {
                group: GroupId(*id),
                slots: first..last + 1,
                version: RangeVersion(own.version),
            };
            Some((range, key_of_text(&own.first_key)?))
        };
        (1..=self.last_range.min(crate::data_dir::GROUPS_MAX)).contains(&self.founded).then_some(())?;
        Table::of_ranges(groups.iter().map(range).collect::<Option<_>>()?, GroupId(self.last_range))
    }
}

/// The state of one group at one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The group.
    pub id: u32,
    /// The hash slots of its keys, as inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    /// The last entry that the state covers.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The files, newest first. An entry hides the entries of the same key in older files.
    #[serde(rename = "file")]
    pub files: Vec<File>,
}

/// A snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// Its name in the group's directory.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// The checksum of its footer.
    pub checksum: u32,
}

/// Why a directory cannot be read as a backup.
#[derive(Debug, thiserror::Error)]
#[doc(hidden)]
pub enum CatalogError {
    /// The directory is not a backup, or the backup was not finished.
    #[error("{} is no backup: there is no {FILE_NAME} in it, which is written last", .0.display())]
    Missing(PathBuf),
    /// A newer program wrote the backup, and is needed to read it.
    #[error("{}: is of format {found}; this program reads up to {FORMAT}", path.display())]
    Newer { path: PathBuf, found: u32 },
    /// The catalog is damaged.
    #[error("{}: {problem}", path.display())]
    Damaged { path: PathBuf, problem: String },
    /// The catalog cannot be read.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

/// The only field that is read before the format is known.
#[derive(Deserialize)]
struct AnyFormat {
    format: u32,
}

impl Catalog {
    /// The catalog of a backup that began at `began`, and ends now.
    pub fn new(
        cluster: String,
        machine: Option<MachineId>,
        began: SystemTime,
        groups: Vec<Group>,
    ) -> Catalog {
        let [began_unix_s, ended_unix_s] = [began, SystemTime::now()]
            .map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        Catalog {
            format: FORMAT,
            ringraft: env!("CARGO_PKG_VERSION").to_owned(),
            cluster,
            began_unix_s,
            ended_unix_s,
            machine,
            has_moved_slots: false,
            missing: Vec::new(),
            map: None,
            groups,
        }
    }

    /// Writes the catalog into `dir`, atomically.
    ///
    /// # Errors
    /// The file system's error. The directory is then not a backup.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let (path, unfinished) = (dir.join(FILE_NAME), dir.join(format!("{FILE_NAME}.tmp")));
        let text = self.encode().map_err(io::Error::other)?;
        fs::File::open(dir)?.sync_all()?; // the groups' directories are there before the list that names them
        let mut file = super::create_file(&unfinished)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, &path)?;
        fs::File::open(dir)?.sync_all()
    }

    fn encode(&self) -> Result<String, toml::ser::Error> {
        let mut text = toml::to_string(self)?;
        let sum = crc32fast::hash(text.as_bytes());
        text.push_str(&format!("{CHECKSUM}{sum:08x}\n"));
        Ok(text)
    }

    /// Reads and validates the catalog of `dir`. The snapshot files are not read.
    ///
    /// # Errors
    /// [`CatalogError`].
    pub fn read(dir: &Path) -> Result<Catalog, CatalogError> {
        let path = dir.join(FILE_NAME);
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => CatalogError::Missing(dir.to_owned()),
            _ => CatalogError::Io { path: path.clone(), error },
        };
        let damaged = |problem: String| CatalogError::Damaged { path: path.clone(), problem };
        if fs::metadata(&path).map_err(failed)?.len() > FILE_BYTES_MAX {
            return Err(damaged("it is larger than any list of files".to_owned()));
        }
        let bytes = fs::read(&path).map_err(failed)?;
        let text = String::from_utf8(bytes).map_err(|_| damaged("it is no text".to_owned()))?;
        let catalog = Catalog::decode(&text, &path)?;
        catalog.check().map_err(damaged)?;
        Ok(catalog)
    }

    fn decode(text: &str, path: &Path) -> Result<Catalog, CatalogError> {
        let damaged = |problem: String| CatalogError::Damaged { path: path.to_owned(), problem };
        let whole = text.strip_suffix('\n').and_then(|text| text.rsplit_once(CHECKSUM));
        let (body, sum) =
            whole.ok_or_else(|| damaged("it is cut off: its last line is missing".to_owned()))?;
        if format!("{:08x}", crc32fast::hash(body.as_bytes())) != sum {
            return Err(damaged("its checksum does not match: it is not what was written".to_owned()));
        }
        let odd = |error: toml::de::Error| damaged(error.message().to_owned());
        let AnyFormat { format: found } = toml::from_str(body).map_err(odd)?;
        if found > FORMAT {
            return Err(CatalogError::Newer { path: path.to_owned(), found });
        }
        toml::from_str(body).map_err(odd)
    }

    /// Whether every slot is in just one group, and every group has files that can be its state.
    fn check(&self) -> Result<(), String> {
        let mut ids = BTreeSet::new();
        let mut ranges = self.missing.clone();
        for group in &self.groups {
            if !ids.insert(group.id) {
                return Err(format!("group {} is there twice", group.id));
            }
            group.references()?;
            ranges.extend(&group.slots);
        }
        ranges.sort_unstable();
        let mut next = 0;
        for (first, last) in ranges {
            if first != next || last < first {
                return Err(format!("slot {next} is in no group, or in two"));
            }
            next = last.checked_add(1).ok_or("a slot that does not exist")?;
        }
        if next == SLOT_COUNT { Ok(()) } else { Err(format!("slot {next} is in no group")) }
    }
}

/// The slots outside of some inclusive ranges.
pub fn gaps<'r>(ranges: impl Iterator<Item = &'r (u16, u16)>) -> Vec<(u16, u16)> {
    let (mut next, mut gaps) = (0, Vec::new());
    for (first, last) in BTreeSet::from_iter(ranges.copied().chain([(SLOT_COUNT, SLOT_COUNT)])) {
        gaps.extend((next < first).then(|| (next, first - 1)));
        next = next.max(last + 1);
    }
    gaps
}

/// Inclusive ranges of slots, for people.
pub fn slots_text(ranges: &[(u16, u16)]) -> String {
    Vec::from_iter(ranges.iter().map(|(first, last)| format!("{first}-{last}"))).join(", ")
}

impl Group {
    /// The directory of the group's files.
    pub fn dir(&self, backup: &Path) -> PathBuf {
        backup.join(format!("group-{:05}", self.id))
    }

    /// The last entry that the group's state covers.
    pub fn entry(&self) -> EntryId {
        EntryId { term: Term(self.term), index: Index(self.index) }
    }

    /// Its files as the snapshot library names them, the newest first.
    ///
    /// # Errors
    /// The files cannot be the state of this group.
    pub fn references(&self) -> Result<Vec<FileReference>, String> {
        let id = self.id;
        if !(1..=FILES_MAX).contains(&self.files.len()) {
            return Err(format!("group {id} has {} files, not 1 to {FILES_MAX}", self.files.len()));
        }
        let mut references = Vec::with_capacity(self.files.len());
        let mut names = std::collections::BTreeSet::new();
        for File { name, bytes, checksum } in &self.files {
            let Some((parsed, Stage::Complete)) = Stage::parse(name) else {
                return Err(format!("group {id} has {name:?}, which is no name of a snapshot file"));
            };
            if parsed.group != GroupId(id) || parsed.id > self.entry() {
                return Err(format!("{name} is no part of group {id} at entry {}", self.entry()));
            }
            let is_newer = references.first().is_some_and(|first: &FileReference| first.name.id < parsed.id);
            if !names.insert(parsed) || is_newer {
                return Err(format!("{name} of group {id} is not older than the file before it"));
            }
            references.push(FileReference::new(parsed, *bytes, *checksum));
        }
        Ok(references)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str) -> File {
        File { name: name.to_owned(), bytes: 16384, checksum: 0xdead_beef }
    }

    fn example() -> Catalog {
        let group = |id, slots, files| Group { id, slots: vec![slots], index: 42, term: 7, files };
        let newest_first = vec![file("g1-i42-t7-b0.run"), file("g1-i40-t6-b1.run")];
        Catalog {
            format: FORMAT,
            ringraft: "0.1.0".into(),
            cluster: "5eed".into(),
            began_unix_s: 1_700_000_000,
            ended_unix_s: 1_700_000_009,
            has_moved_slots: false,
            map: None,
            missing: Vec::new(),
            machine: None,
            groups: vec![
                group(1, (0, 8191), newest_first),
                group(2, (8192, 16383), vec![file("g2-i42-t7-b0.run")]),
            ],
        }
    }

    fn problem(change: impl FnOnce(&mut Catalog)) -> String {
        let dir = tempfile::tempdir().unwrap();
        let mut catalog = example();
        change(&mut catalog);
        catalog.write(dir.path()).unwrap();
        Catalog::read(dir.path()).expect_err("it makes no sense").to_string()
    }

    #[test]
    fn a_catalog_survives_a_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        example().write(dir.path()).unwrap();
        assert_eq!(Catalog::read(dir.path()).unwrap(), example());
        let names: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, [FILE_NAME]);
        let reference = example().groups[0].references().unwrap()[1];
        assert_eq!((reference.name.build, reference.bytes, reference.checksum), (1, 16384, 0xdead_beef));
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_found() {
        let text = example().encode().unwrap();
        let path = Path::new(FILE_NAME);
        for end in 0..text.len() {
            assert!(Catalog::decode(&text[..end], path).is_err(), "cut at {end}");
        }
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let changed = String::from_utf8(bytes).unwrap();
            assert!(Catalog::decode(&changed, path).is_err(), "byte {at}: {changed}");
        }
    }

    #[test]
    fn lists_that_cannot_be_a_state_are_refused() {
        assert!(problem(|catalog| catalog.format = 9).contains("is of format 9"));
        assert!(problem(|catalog| catalog.groups[1].id = 3).contains("no part of group 3"));
        assert!(problem(|catalog| drop(catalog.groups.pop())).contains("slot 8192 is in no group"));
        assert!(problem(|catalog| catalog.groups[1].slots[0].0 = 8191).contains("or in two"));
        assert!(problem(|catalog| catalog.groups[0].slots[0].1 = 8190).contains("slot 8191"));
        assert!(problem(|catalog| catalog.groups[0].files.reverse()).contains("not older"));
        assert!(problem(|catalog| catalog.groups[0].files.clear()).contains("has 0 files"));
        assert!(problem(|catalog| catalog.groups[0].index = 41).contains("no part of group 1"));
        assert!(problem(|catalog| catalog.groups[0].files[0].name = "../x".into()).contains("no name"));
        assert!(
            problem(|catalog| {
                let twin = catalog.groups[1].clone();
                catalog.groups.push(twin);
            })
            .contains("there twice")
        );
    }

    #[test]
    fn a_directory_without_a_catalog_is_no_backup() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(Catalog::read(dir.path()), Err(CatalogError::Missing(_))));
        fs::write(dir.path().join("backup.toml.tmp"), example().encode().unwrap()).unwrap();
        assert!(matches!(Catalog::read(dir.path()), Err(CatalogError::Missing(_))));
        assert!(matches!(Catalog::read(&dir.path().join("nowhere")), Err(CatalogError::Missing(_))));
    }
}
