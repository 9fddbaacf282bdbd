//! The bytes in which notices reach the nodes without a replica. Each is a [pack](redis::pack) that begins with its kind.

use net::level::{Feature, Level};
use net::steps::TransactionId;
use node::app::{Addressee, Fed, Writer};
use raft::NodeId;
use redis::StoredScripts;
use redis::notice::{Event, Notice, Place};
use redis::pack::{self, Pack};
use redis::waiting::{Home, News, Waiter};

const EVENT: u8 = 1;
const CHANGED: u8 = 2;
const ALL_CHANGED: u8 = 3;
const WAITER: u8 = 4;
const SCRIPTS: u8 = 5;
const EMPTIED: u8 = 6;

/// Below this level a guest cannot know that it has had all notices of a merged group, and hears [`News::Moved`] as a turn.
const LAST_NOTICE: Feature = Feature { what: "the last notice of a group", needs: Level(4) };

/// The longest reply that a waiter's news carries. The leader's answer brings it in any case, unless that is lost.
const SERVED_BYTES_MAX: usize = 64 << 10;

/// Appends a notice, and returns the nodes that it is for. `None`: it concerns only its own node.
pub(crate) fn encode(notice: &Notice, level: Level, out: &mut Vec<u8>) -> Option<Addressee> {
    match notice {
        Notice::Event(Event { name, db, key, place, .. }) => {
            out.push(EVENT);
            pack::put_number(out, (*db).into());
            [name.as_bytes(), key].iter().for_each(|string| pack::put(out, string));
            if let Some(Place { id, number, is_last }) = *place {
                id.put(out);
                pack::put_numbers(out, [number as u64, is_last.into()]);
            }
            Some(Addressee::All)
        }
        Notice::Changed(key, _) => {
            out.push(CHANGED);
            out.extend_from_slice(key);
            Some(Addressee::Caches)
        }
        Notice::AllChanged => {
            out.push(ALL_CHANGED);
            Some(Addressee::Caches)
        }
        Notice::Waiter(Waiter { home, number }, news) => {
            out.push(WAITER);
            pack::put_numbers(out, [home.node, home.shard.into(), home.start, *number]);
            match news {
                News::Moved if level >= LAST_NOTICE.needs => out.push(4),
                News::Turn | News::Moved => out.push(0),
                News::Fenced(epoch) => pack::put_numbers(out, [1, *epoch]),
                News::Served(reply) if reply.len() <= SERVED_BYTES_MAX => out.extend([2].iter().chain(reply)),
                News::Served(_) | News::TooLong => out.push(3),
            }
            u16::try_from(home.node).ok().map(|node| Addressee::Node(NodeId(node)))
        }
        Notice::Emptied => {
            out.push(EMPTIED);
            (level >= LAST_NOTICE.needs).then_some(Addressee::All)
        }
        Notice::Scripts(_) => Some(Addressee::State),
        Notice::Flushed { .. } | Notice::Restored | Notice::Calls(_) | Notice::Stale { .. } => None,
    }
}

/// The notice of the scripts that a group has stored.
pub(crate) fn encode_scripts(scripts: &StoredScripts) -> Vec<u8> {
    let mut out = vec![SCRIPTS];
    scripts.put_names(&mut out);
    out
}

/// The notices of a portion. One that cannot be read counts as a gap.
pub(crate) fn decode_all(Fed { has_gap, lacks_changes, events, .. }: Fed) -> Vec<Notice> {
    let lost = has_gap.then_some(Notice::Restored).or(lacks_changes.then_some(Notice::AllChanged));
    lost.into_iter()
        .chain(events.iter().map(|(writer, bytes)| decode(bytes, *writer).unwrap_or(Notice::Restored)))
        .collect()
}

fn decode(bytes: &[u8], writer: Option<Writer>) -> Option<Notice> {
    let (kind, rest) = bytes.split_first()?;
    let mut rest = Pack(rest);
    Some(match *kind {
        EVENT => {
            let (db, name, key) =
                (rest.number()?, String::from_utf8_lossy(rest.next()?).into_owned(), rest.next()?.to_vec());
            let place = match rest.0 {
                [] => None,
                _ => Some(Place {
                    id: TransactionId::take(&mut rest)?,
                    number: rest.number()?,
                    is_last: rest.flag()?,
                }),
            };
            Notice::Event(Event { name: name.into(), db, key, place, term: raft::Term(0) })
        }
        CHANGED => Notice::Changed(rest.0.to_vec(), writer),
        EMPTIED => Notice::Emptied,
        ALL_CHANGED => Notice::AllChanged,
        WAITER => {
            let waiter = Waiter {
                home: Home { node: rest.number()?, shard: rest.number()?, start: rest.number()? },
                number: rest.number()?,
            };
            let news = match rest.number::<u8>()? {
                0 => News::Turn,
                1 => News::Fenced(rest.number()?),
                2 => News::Served(rest.0.to_vec()),
                4 => News::Moved,
                _ => News::TooLong,
            };
            Notice::Waiter(waiter, news)
        }
        SCRIPTS => Notice::Scripts(StoredScripts::of_names(rest.0)),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_arrive_as_they_were() {
        let waiter = Waiter { home: Home { node: 4, shard: 1, start: u64::MAX }, number: 300 };
        let event = |place| {
            Notice::Event(Event { name: "set".into(), db: 3, key: b"k".to_vec(), place, term: raft::Term(0) })
        };
        let place = Place { id: TransactionId { age_ms: 5, nonce: 6 }, number: 2, is_last: true };
        let of_waiter = [News::Turn, News::Fenced(200), News::Served(b"*-1".to_vec()), News::TooLong]
            .map(|news| Notice::Waiter(waiter, news));
        for notice in [event(None), event(Some(place)), Notice::Changed(Vec::new(), None), Notice::AllChanged]
            .into_iter()
            .chain(of_waiter)
        {
            let mut bytes = Vec::new();
            encode(&notice, Level::NEWEST, &mut bytes).unwrap();
            assert_eq!(decode(&bytes, None), Some(notice));
            (0..bytes.len()).for_each(|end| drop(decode(&bytes[..end], None)));
        }
    }

    #[test]
    fn a_gap_comes_first_and_stands_for_an_unknown_notice() {
        let fed = Fed { lacks_changes: true, events: vec![(None, vec![99])], ..Fed::default() };
        assert_eq!(decode_all(fed), [Notice::AllChanged, Notice::Restored]);
    }
}
