//! Streams with one consumer group, `g`: the commands that are drawn, and what they do. Ids are given as one number.

use std::collections::BTreeMap;

use super::draw::Draw;
use super::model::{ERROR, NIL, OK, array, integer, number};

/// Values by id; an entry has the one field `f`.
type Entries = BTreeMap<u64, String>;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Stream {
    entries: Entries,
    last_id: u64,
    group: Option<Group>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Group {
    delivered_id: u64,
    /// The consumers of entries that are delivered and not acknowledged.
    pending: BTreeMap<u64, String>,
}

pub(super) fn draw(draw: &mut Draw, key: &str) -> String {
    let consumer = format!("c{}", draw.rng.u8(..3));
    match draw.rng.u8(..22) {
        0..7 => {
            let value = draw.fresh();
            format!("XADD {key} {} f {value}", draw.serial)
        }
        7..9 => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
        9..11 => format!("XREADGROUP GROUP g {consumer} COUNT 2 STREAMS {key} >"),
        11..14 => format!("XREADGROUP GROUP g {consumer} COUNT 1 BLOCK {} STREAMS {key} >", draw.wait_ms()),
        14 => format!("XREAD COUNT 2 BLOCK {} STREAMS {key} {}", draw.wait_ms(), draw.serial),
        15..18 => format!("XACK {key} g {} {}", draw.used_serial(), draw.used_serial()),
        18 => format!("XCLAIM {key} g {consumer} 0 {} JUSTID", draw.used_serial()),
        19 => format!("XDEL {key} {}", draw.used_serial()),
        20 => format!("XTRIM {key} MAXLEN {}", draw.rng.u8(..30)),
        _ => format!("XLEN {key}"),
    }
}

fn full_id(id: &u64) -> String {
    format!("{id}-0")
}

fn entry((id, value): (&u64, &String)) -> String {
    array([full_id(id), array(["f", value])])
}

/// The reply to a read of up to `count` entries behind `id`.
fn read(key: &str, entries: &Entries, id: u64, count: usize) -> String {
    let found: Vec<String> = entries.range(id + 1..).take(count).map(entry).collect();
    if found.is_empty() { NIL.into() } else { array([array([key, &array(found)])]) }
}

pub(super) fn apply(stream: &mut Stream, words: &[&str]) -> String {
    let Stream { entries, last_id, group } = stream;
    match *words {
        ["XADD", _, id, ..] if number::<u64>(id) <= *last_id => ERROR.into(),
        ["XADD", _, id, "f", value] => {
            *last_id = number(id);
            entries.insert(*last_id, value.into());
            full_id(last_id)
        }
        ["XDEL", _, id] => integer(u8::from(entries.remove(&number(id)).is_some())),
        ["XTRIM", _, "MAXLEN", max] => {
            integer((number(max)..entries.len()).filter_map(|_| entries.pop_first()).count())
        }
        ["XLEN", _] => integer(entries.len()),
        ["XRANGE", _, "-", "+"] => array(entries.iter().map(entry)),
        ["XREAD", "COUNT", count, .., key, id] => read(key, entries, number(id), number(count)),
        ["XGROUP", "CREATE", ..] if group.is_some() => "-BUSYGROUP".into(),
        ["XGROUP", "CREATE", _, "g", "0", "MKSTREAM"] => {
            *group = Some(Group::default());
            OK.into()
        }
        ["XACK", ..] if group.is_none() => integer(0),
        _ => group.as_mut().map_or("-NOGROUP".into(), |group| group.apply(entries, words)),
    }
}

impl Group {
    fn apply(&mut self, entries: &Entries, words: &[&str]) -> String {
        match *words {
            ["XREADGROUP", "GROUP", "g", consumer, "COUNT", count, .., key, ">"] => {
                let reply = read(key, entries, self.delivered_id, number(count));
                for (id, _) in entries.range(self.delivered_id + 1..).take(number(count)) {
                    self.delivered_id = *id;
                    self.pending.insert(*id, consumer.into());
                }
                reply
            }
            ["XACK", _, "g", ref ids @ ..] => {
                integer(ids.iter().filter_map(|id| self.pending.remove(&number(id))).count())
            }
            ["XCLAIM", _, "g", consumer, "0", id, "JUSTID"] => {
                let id = number(id);
                let is_claimed = self.pending.remove(&id).is_some() && entries.contains_key(&id);
                self.pending.extend(is_claimed.then(|| (id, consumer.to_owned())));
                array(is_claimed.then(|| full_id(&id)))
            }
            ["XPENDING", _, "g"] => self.summary(),
            _ => panic!("the model lacks {words:?}"),
        }
    }

    fn summary(&self) -> String {
        let (Some(first), Some(last)) = (self.pending.keys().next(), self.pending.keys().next_back()) else {
            return array([&integer(0), NIL, NIL, NIL]);
        };
        let mut counts = BTreeMap::<&str, usize>::new();
        self.pending.values().for_each(|consumer| *counts.entry(consumer).or_default() += 1);
        let consumers = counts.into_iter().map(|(consumer, count)| array([consumer, &count.to_string()]));
        array([integer(self.pending.len()), full_id(first), full_id(last), array(consumers)])
    }
}
