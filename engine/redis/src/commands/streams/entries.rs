//! Adding, listing and removing the entries of a stream.

use net::resp::reply;

use super::deleting::References;
use super::{bound, id, number, row, write_entry, write_id};
use crate::SYNTAX;
use crate::base::answer::{no_array, value};
use crate::base::args::{Options, element, integer, is, magnitude};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::commands::{GROWS_FAST, RANDOM, READS, READS_FAST, WRITES, length};
use crate::data::keyspace::Keyspace;
use crate::data::types::End::{self, Back, Front};
use crate::data::types::{Collection, Stream, StreamId};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, MayTrim, Shows, Trims};
use crate::spec::Mark;

pub(in crate::commands) const ROWS: &[Row] = &[
    row("xadd", -5, GROWS_FAST, "RW update")
        .tips(RANDOM)
        .since("5.0.0", "Appends an entry")
        .short()
        .work(154, MayTrim, add),
    row("xlen", 2, READS_FAST, "RO").since("5.0.0", "The length of a stream").short().work(
        156,
        Light,
        length::<Stream>,
    ),
    row("xrange", -4, READS, "RO access")
        .since("5.0.0", "The entries between two ids")
        .mark(Mark::ReadsLinearly)
        .work(157, Shows, |job| range(job, Front)),
    row("xrevrange", -4, READS, "RO access")
        .since("5.0.0", "The entries between two ids, descending")
        .mark(Mark::ReadsLinearly)
        .work(158, Shows, |job| range(job, Back)),
    row("xsetid", -3, GROWS_FAST, "RW update")
        .since("5.0.0", "Sets a stream's last id")
        .work(159, Light, set_id),
    row("xtrim", -4, WRITES, "RW delete")
        .tips(RANDOM)
        .since("5.0.0", "Removes the oldest entries")
        .work(160, Trims, trim),
];

/// With `~` entries go in batches of at most this length and size, as the nodes of a Redis with its default settings do.
pub(super) const BATCH_LEN: usize = 100;
const BATCH_BYTES: usize = 4096;
/// What an entry takes in such a node beside its values.
const ENTRY_BYTES: usize = 10;

#[derive(Clone, Copy)]
enum Keep {
    Len(usize),
    From(StreamId),
}

/// The options of XTRIM.
#[derive(Default)]
struct Trim {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<usize>,
    references: Option<References>,
    dialect: Dialect,
}

impl Trim {
    fn new(job: &Job<'_>) -> Trim {
        Trim { dialect: job.dialect(), ..Trim::default() }
    }

    /// Takes an option if one comes next.
    fn take(&mut self, options: &mut Options<'_, '_>) -> Result<bool, Stop> {
        let not_negative = |arg, name| {
            usize::try_from(integer(arg)?)
                .map_err(|_| Stop::from(format!("ERR The {name} argument must be >= 0.")))
        };
        if self.references.is_none()
            && let Some(references) = References::take(options)
        {
            self.references = Some(references);
            return Ok(true);
        }
        if let Some([limit]) = options.take("LIMIT") {
            self.limit = Some(not_negative(limit, "LIMIT")?);
            return Ok(true);
        }
        let (word, how, arg, rest) = match *options.0 {
            [word, how @ (b"~" | b"="), arg, ref rest @ ..] => (word, how, arg, rest),
            [word, arg, ref rest @ ..] => (word, &b"="[..], arg, rest),
            _ => return Ok(false),
        };
        if !is(word, "MAXLEN") && !is(word, "MINID") {
            return Ok(false);
        }
        if self.keep.is_some() {
            return Err(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible".into()
            );
        }
        self.keep = Some(if is(word, "MINID") {
            Keep::From(id(arg)?)
        } else {
            Keep::Len(not_negative(arg, "MAXLEN")?)
        });
        (self.is_approximate, options.0) = (how == b"~", rest);
        Ok(true)
    }

    fn check(&self, job: &Job<'_>, is_required: bool) -> Result<(), Stop> {
        if self.references.is_some() {
            job.needs(3)?;
        }
        Err(Stop::from(match (self.keep, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if is_required => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }

    /// Answers how many entries went.
    fn apply(&self, stream: &mut Stream, keys: &mut dyn Keyspace) -> usize {
        let mut excess = match self.keep {
            None => return 0,
            Some(Keep::Len(len)) => stream.len().saturating_sub(len),
            Some(Keep::From(id)) => stream.entry(keys, id).0,
        };
        if self.is_approximate {
            let limit = self.limit.unwrap_or(100 * BATCH_LEN);
            excess = if limit == 0 { excess } else { excess.min(limit) };
        }
        match self.references.unwrap_or_default() {
            References::Kept if self.is_approximate && (1..stream.len()).contains(&excess) => {
                let gone = usize::try_from(stream.entries_added).unwrap_or(0).saturating_sub(stream.len());
                excess = excess.saturating_sub((gone + excess) % self.batch_len(stream, keys));
            }
            References::Kept => {}
            references => return self.release(references, stream, keys, excess),
        }
        stream.remove(keys, 0..excess);
        excess
    }

    /// How many entries of the size of the first one make a batch.
    fn batch_len(&self, stream: &Stream, keys: &dyn Keyspace) -> usize {
        let Some((_, fields)) =
            self.dialect.probed("trim_batch").is_8().then(|| stream.outermost(keys, Front)).flatten()
        else {
            return BATCH_LEN;
        };
        let bytes: usize = fields.pairs().map(|(_, value)| 2 + value.len()).sum();
        (BATCH_BYTES / (ENTRY_BYTES + bytes)).clamp(1, BATCH_LEN)
    }

    /// Removes up to `excess` entries one by one. Under MAXLEN, those of one more batch stand in for entries that must stay.
    fn release(
        &self,
        references: References,
        stream: &mut Stream,
        keys: &mut dyn Keyspace,
        excess: usize,
    ) -> usize {
        let groups = references.groups(stream, keys);
        let read_by_all =
            groups.iter().map(|group| group.last_id).min().filter(|_| references == References::Respected);
        let spare = if matches!(self.keep, Some(Keep::Len(_))) { BATCH_LEN } else { 0 };
        let (mut kept, mut removed) = (0, 0);
        while removed < excess && kept + removed < excess + spare {
            let next = stream.range(keys, kept..kept + 1, Front).next().map(|(id, _)| id);
            let Some(id) = next.filter(|id| read_by_all.is_none_or(|last| *id <= last)) else { break };
            if references.release(stream, keys, &groups, id).is_some() {
                stream.remove(keys, kept..kept + 1);
                removed += 1;
            } else {
                kept += 1;
            }
        }
        removed
    }
}

/// The id of a new entry, of which XADD was given the time, or all, or nothing.
fn next_id(last: StreamId, given: (Option<u64>, Option<u64>), now_ms: u64) -> Result<StreamId, Stop> {
    let next = last
        .successor()
        .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
    let id = match given {
        (None, _) => next.max(StreamId { ms: now_ms, seq: 0 }),
        (Some(ms), None) if ms == next.ms => next,
        (Some(ms), seq) => StreamId { ms, seq: seq.unwrap_or(0) },
    };
    let too_low = "ERR The ID specified in XADD is equal or smaller than the target stream top item";
    if id > last { Ok(id) } else { Err(too_low.into()) }
}

fn add(job: &mut Job<'_>) -> Result<(), Stop> {
    let (mut options, mut trim, mut creates) = (Options(&job.args[2..]), Trim::new(job), true);
    loop {
        if options.flag("NOMKSTREAM") {
            creates = false;
        } else if !trim.take(&mut options)? {
            break;
        }
    }
    let given = match options.0.first().copied() {
        None | Some(b"*") => (None, None),
        Some([ms @ .., b'-', b'*']) => (Some(number(ms)?), None),
        Some(whole) => id(whole).map(|id| (Some(id.ms), Some(id.seq)))?,
    };
    trim.check(job, false)?;
    let fields = options.0.get(1..).filter(|fields| !fields.is_empty() && fields.len().is_multiple_of(2));
    let fields = fields.ok_or_else(|| job.wrong_arity())?;
    if given == (Some(0), Some(0)) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    element(fields)?;
    let (mut stream, at, keys, out) = job.edit::<Stream>()?;
    if !creates && !keys.exists(at.0, at.1) {
        value(None, out);
        return Ok(());
    }
    let id = next_id(stream.last_id, given, keys.to_wall_ms(keys.now_ms()))?;
    stream.add(keys, id, fields);
    let trimmed = trim.apply(&mut stream, keys);
    stream.save(keys, at, "xadd");
    if trimmed > 0 {
        keys.notify(Class::Stream, "xtrim", at.0, at.1);
    }
    write_id(out, id);
    Ok(())
}

fn trim(job: &mut Job<'_>) -> Result<(), Stop> {
    let (mut options, mut trim) = (Options(&job.args[2..]), Trim::new(job));
    while trim.take(&mut options)? {}
    options.end()?;
    trim.check(job, true)?;
    let (mut stream, at, keys, out) = job.edit::<Stream>()?;
    let trimmed = trim.apply(&mut stream, keys);
    stream.save_counted(keys, at, "xtrim", trimmed, out);
    Ok(())
}

fn range(job: &mut Job<'_>, from: End) -> Result<(), Stop> {
    let (first, last) = if from == Front { (job.args[2], job.args[3]) } else { (job.args[3], job.args[2]) };
    let (first, last) = (bound(first, Front)?, bound(last, Back)?);
    let (mut options, mut most) = (Options(&job.args[4..]), usize::MAX);
    while !options.is_empty() {
        let [count] = options.take("COUNT").ok_or(SYNTAX)?;
        most = magnitude(integer(count)?.max(0));
    }
    let ((db, key), room) = (job.key_in(1)?, job.room);
    let (stream, keys, out) = job.view::<Stream>()?;
    let ranks = stream.entry(keys, first).0..stream.behind(keys, last).start;
    if most == 0 && keys.exists(db, key) {
        no_array(out)
    } else {
        reply::array_header(out, ranks.len().min(most))
    }
    let steps = from.ranks(most, ranks.len());
    room.each(out, stream.range(keys, ranks.start + steps.start..ranks.start + steps.end, from), write_entry)
}

fn set_id(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at, last_id, mut options) = (job.key_in(1)?, id(job.args[2])?, Options(&job.args[3..]));
    let (mut added, mut deleted, dialect) = (None, StreamId::MIN, job.dialect());
    while !options.is_empty() {
        if let Some([arg]) = options.take("ENTRIESADDED") {
            added = Some(u64::try_from(integer(arg)?).map_err(|_| "ERR entries_added must be positive")?);
        } else {
            let [arg] = options.take("MAXDELETEDID").ok_or(SYNTAX)?;
            let too_high = "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
            deleted = Some(id(arg)?).filter(|deleted| *deleted <= last_id).ok_or(too_high)?;
        }
    }
    let (keys, out) = job.write()?;
    let mut stream = Stream::find(keys, at)?.ok_or("ERR no such key")?;
    if dialect.probed("id_below_deleted").is_8() && last_id < stream.max_deleted_id {
        return Err("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into());
    }
    if stream.outermost(keys, Back).is_some_and(|(top, _)| last_id < top) {
        return Err("ERR The ID specified in XSETID is smaller than the target stream top item".into());
    }
    if added.is_some_and(|added| added < stream.len() as u64) {
        return Err(
            "ERR The entries_added specified in XSETID is smaller than the target stream length".into()
        );
    }
    (stream.last_id, stream.entries_added) = (last_id, added.unwrap_or(stream.entries_added));
    if deleted != StreamId::MIN {
        stream.max_deleted_id = deleted;
    }
    stream.save(keys, at, "xsetid");
    reply::ok(out);
    Ok(())
}
