//! XDEL, and its kin that look at the consumer groups.

use net::resp::reply;

use super::{ids, row};
use crate::SYNTAX;
use crate::base::args::{Options, at_least};
use crate::base::errors::Stop;
use crate::commands::WRITES_FAST;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::{Collection, ConsumerGroup, Stream, StreamId};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Edits, Light};

pub(in crate::commands) const ROWS: &[Row] = &[
    row("xdel", -3, WRITES_FAST, "RW delete").since("5.0.0", "Deletes entries").short().work(
        155,
        Light,
        |job| {
            let ids = ids(&job.args[2..])?;
            let (mut stream, at, keys, out) = job.edit::<Stream>()?;
            let deleted = ids.into_iter().filter(|id| stream.delete(keys, *id)).count();
            stream.save_counted(keys, at, "xdel", deleted, out);
            Ok(())
        },
    ),
    row("xdelex", -5, WRITES_FAST, "RW delete")
        .since("8.2.0", "Deletes entries, with a choice about those that groups still need")
        .level(3)
        .work(187, Edits, |job| delete(job, None)),
    row("xackdel", -6, WRITES_FAST, "RW update delete")
        .since("8.2.0", "Acknowledges entries and deletes them")
        .level(3)
        .work(188, Edits, |job| delete(job, Some(job.args[2]))),
];

/// What a deletion does about the groups that still need an entry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum References {
    /// KEEPREF: the entry stays pending there.
    #[default]
    Kept,
    /// DELREF: it is pending no more.
    Deleted,
    /// ACKED: it is not deleted.
    Respected,
}

impl References {
    /// Takes its option if one comes next.
    pub(super) fn take(options: &mut Options<'_, '_>) -> Option<References> {
        let all = [
            ("KEEPREF", References::Kept),
            ("DELREF", References::Deleted),
            ("ACKED", References::Respected),
        ];
        all.into_iter().find(|(word, _)| options.flag(word)).map(|(_, references)| references)
    }

    /// The groups that matter for it.
    pub(super) fn groups(self, stream: &Stream, keys: &dyn Keyspace) -> Vec<ConsumerGroup> {
        if self == References::Kept { Vec::new() } else { stream.groups(keys) }
    }

    /// Prepares the deletion of an entry. Answers in how many groups it was pending, or `None` if it must stay.
    pub(super) fn release(
        self,
        stream: &mut Stream,
        keys: &mut dyn Keyspace,
        groups: &[ConsumerGroup],
        id: StreamId,
    ) -> Option<usize> {
        runtime::pulse::work(groups.len() as u64);
        if self == References::Respected {
            let is_done =
                |group: &ConsumerGroup| id <= group.last_id && stream.find_pending(keys, group, id).is_none();
            return groups.iter().all(is_done).then_some(0);
        }
        Some(groups.iter().filter(|group| stream.acknowledge(keys, group, id)).count())
    }
}

/// The answers for an id.
const UNKNOWN: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// XDELEX, and with a group's name XACKDEL.
fn delete(job: &mut Job<'_>, name: Option<&[u8]>) -> Result<(), Stop> {
    let mut options = Options(&job.args[2 + usize::from(name.is_some())..]);
    let (mut references, mut listed) = (None, None);
    while !options.is_empty() {
        if let Some([len]) = options.take("IDS") {
            let len = at_least(len, 1, "ERR Number of IDs must be a positive integer")?;
            let too_few = "ERR The `numids` parameter must match the number of arguments";
            listed = Some(options.0.split_off(..len).ok_or(too_few)?);
        } else {
            references = Some(References::take(&mut options).filter(|_| references.is_none()).ok_or(SYNTAX)?);
        }
    }
    let (ids, references) =
        (ids(listed.ok_or("ERR IDS option is required")?)?, references.unwrap_or_default());
    let (mut stream, at, keys, out) = job.edit::<Stream>()?;
    let (own, groups) = (name.and_then(|name| stream.group(keys, name)), references.groups(&stream, keys));
    let (len, mut has_changed) = (stream.len(), false);
    reply::array_header(out, ids.len());
    for id in ids {
        let was_pending = own.as_ref().is_some_and(|group| stream.acknowledge(keys, group, id));
        if name.is_some() && !was_pending {
            reply::integer(out, UNKNOWN);
            continue;
        }
        let released = references.release(&mut stream, keys, &groups, id);
        has_changed |= was_pending || released > Some(0);
        let is_deleted = released.map(|_| stream.delete(keys, id) || was_pending);
        reply::integer(
            out,
            is_deleted.map_or(STILL_NEEDED, |is_deleted| if is_deleted { DELETED } else { UNKNOWN }),
        );
    }
    if stream.len() < len {
        stream.save(keys, at, "xdel");
    } else if has_changed {
        stream.put(keys, at, Expires::AsBefore);
    }
    Ok(())
}
