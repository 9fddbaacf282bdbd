//! XINFO.

use net::resp::reply;

use super::entries::BATCH_LEN;
use super::{help, no_group, sub, write_entry, write_id};
use crate::SYNTAX;
use crate::base::answer::{Room, count, field, header, number, value};
use crate::base::args::{integer, is, text};
use crate::base::errors::Stop;
use crate::commands::{RANDOM, READS};
use crate::data::keyspace::Keyspace;
use crate::data::types::{Activity, Collection, Consumer, ConsumerGroup, End, Stream, StreamId};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Unknown;

const XINFO: u16 = 168;

pub(in crate::commands) const ROWS: &[Row] = &[Row::new("xinfo", -2, crate::front::plan::container)
    .about("stream", "5.0.0", "Describes streams")
    .work(XINFO, Unknown, describe)
    .with(&[
        sub("xinfo|consumers", 4, READS, "RO access")
            .tips(RANDOM)
            .since("5.0.0", "The consumers of a group")
            .work(XINFO, Unknown, describe),
        sub("xinfo|groups", 3, READS, "RO access")
            .since("5.0.0", "The groups of a stream")
            .work(XINFO, Unknown, describe),
        help("xinfo|help"),
        sub("xinfo|stream", -3, READS, "RO access")
            .since("5.0.0", "Describes a stream")
            .work(XINFO, Unknown, describe),
    ])];

/// FULL shows so many entries of each kind, unless it is told.
const SHOWN: usize = 10;

fn describe(job: &mut Job<'_>) -> Result<(), Stop> {
    let sub = ROWS[0]
        .subcommand(job.args[1])
        .filter(|sub| sub.work.is_some() && sub.takes(job.args.len()))
        .ok_or(SYNTAX)?;
    let (at, args, room, now_ms) = (job.key_in(2)?, job.args, job.room, job.now_ms());
    let (keys, out) = job.read()?;
    let info = Info { stream: Stream::find(keys, at)?.ok_or("ERR no such key")?, keys, room };
    match (sub.name, &args[3..]) {
        ("consumers", [name]) => {
            info.consumers(&info.stream.group(keys, name).ok_or_else(|| no_group(at.1, name))?, now_ms, out)
        }
        ("groups", _) => info.groups(out),
        (_, []) => info.brief(out),
        (_, [full]) if is(full, "FULL") => info.full(SHOWN, out),
        (_, [full, word, most]) if is(full, "FULL") && is(word, "COUNT") => {
            let most = usize::try_from(integer(most)?).unwrap_or(SHOWN);
            info.full(if most == 0 { usize::MAX } else { most }, out)
        }
        _ => Err(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try XINFO HELP.",
            text(args[1])
        )
        .into()),
    }
}

struct Info<'k> {
    stream: Stream,
    keys: &'k dyn Keyspace,
    room: Room,
}

impl Info<'_> {
    fn consumers(&self, group: &ConsumerGroup, now_ms: u64, out: &mut Vec<u8>) -> Result<(), Stop> {
        let consumers = self.stream.consumers(self.keys, group);
        reply::array_header(out, consumers.len());
        self.room.each(out, &consumers, |out, consumer| {
            let Activity { seen_ms, active_ms } = consumer.activity;
            header(out, b'%', 3 + usize::from(self.room.dialect.is_8()));
            reply::bulk(field(out, "name"), &consumer.name);
            count(field(out, "pending"), self.stream.pending_len(self.keys, group, Some(consumer)));
            number(field(out, "idle"), Some(now_ms.saturating_sub(seen_ms)));
            self.activity("inactive", active_ms.map(|ms| now_ms.saturating_sub(ms)), out);
        })
    }

    /// Writes a field about a consumer's last activity, which Redis 7.0 lacks.
    fn activity(&self, name: &str, ms: Option<u64>, out: &mut Vec<u8>) {
        if self.room.dialect.probed("activity").is_8() {
            number(field(out, name), Some(ms.map_or(-1, i128::from)));
        }
    }

    fn groups(&self, out: &mut Vec<u8>) -> Result<(), Stop> {
        let groups = self.stream.groups(self.keys);
        reply::array_header(out, groups.len());
        self.room.each(out, &groups, |out, group| {
            header(out, b'%', 6);
            reply::bulk(field(out, "name"), &group.name);
            count(field(out, "consumers"), self.stream.consumers(self.keys, group).len());
            count(field(out, "pending"), self.stream.pending_len(self.keys, group, None));
            self.progress(group, out);
        })
    }

    fn progress(&self, group: &ConsumerGroup, out: &mut Vec<u8>) {
        write_id(field(out, "last-delivered-id"), group.last_id);
        number(field(out, "entries-read"), group.entries_read);
        number(field(out, "lag"), self.stream.ends(self.keys, self.room.dialect).lag(group));
    }

    /// What both forms begin with. The radix tree is the one that Redis would have, about.
    fn head(&self, more_fields: usize, out: &mut Vec<u8>) {
        let stream = &self.stream;
        header(out, b'%', 7 + more_fields);
        count(field(out, "length"), stream.len());
        count(field(out, "radix-tree-keys"), stream.len().div_ceil(BATCH_LEN));
        count(field(out, "radix-tree-nodes"), stream.len().div_ceil(BATCH_LEN) + 1);
        write_id(field(out, "last-generated-id"), stream.last_id);
        write_id(field(out, "max-deleted-entry-id"), stream.max_deleted_id);
        number(field(out, "entries-added"), Some(stream.entries_added));
        write_id(field(out, "recorded-first-entry-id"), stream.first_id(self.keys));
    }

    fn brief(&self, out: &mut Vec<u8>) -> Result<(), Stop> {
        self.head(3, out);
        count(field(out, "groups"), self.stream.groups(self.keys).len());
        self.room.each(out, [("first-entry", End::Front), ("last-entry", End::Back)], |out, (name, end)| {
            match self.stream.outermost(self.keys, end) {
                Some(entry) => write_entry(field(out, name), entry),
                None => value(None, field(out, name)),
            }
        })
    }

    fn full(&self, most: usize, out: &mut Vec<u8>) -> Result<(), Stop> {
        self.head(2, out);
        reply::array_header(field(out, "entries"), self.stream.len().min(most));
        self.room.each(out, self.stream.range(self.keys, 0..most, End::Front), write_entry)?;
        let groups = self.stream.groups(self.keys);
        reply::array_header(field(out, "groups"), groups.len());
        for group in &groups {
            header(out, b'%', 7);
            reply::bulk(field(out, "name"), &group.name);
            self.progress(group, out);
            self.pending(group, None, most, out)?;
            let consumers = self.stream.consumers(self.keys, group);
            reply::array_header(field(out, "consumers"), consumers.len());
            for consumer in &consumers {
                let Activity { seen_ms, active_ms } = consumer.activity;
                header(out, b'%', 4 + usize::from(self.room.dialect.is_8()));
                reply::bulk(field(out, "name"), &consumer.name);
                number(field(out, "seen-time"), Some(self.keys.to_wall_ms(seen_ms)));
                self.activity("active-time", active_ms.map(|ms| self.keys.to_wall_ms(ms)), out);
                self.pending(group, Some(consumer), most, out)?;
            }
        }
        Ok(())
    }

    fn pending(
        &self,
        group: &ConsumerGroup,
        of: Option<&Consumer>,
        most: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Stop> {
        let len = self.stream.pending_len(self.keys, group, of);
        count(field(out, "pel-count"), len);
        reply::array_header(field(out, "pending"), len.min(most));
        let all = self.stream.pending(self.keys, group, of, StreamId::MIN..=StreamId::MAX);
        self.room.each(out, all.take(most), |out, pending| {
            reply::array_header(out, 3 + usize::from(of.is_none()));
            write_id(out, pending.id);
            if of.is_none() {
                reply::bulk(out, &pending.consumer);
            }
            number(out, Some(self.keys.to_wall_ms(pending.delivered_ms)));
            number(out, Some(pending.deliveries));
        })
    }
}
