//! Tells the other nodes how many subscribers this one has, for their [audience](crate::audience).
//!
//! Shard 0 sends the counts that have changed. It sends all counts when a node has come, or has not confirmed some.
//!
//! | bytes of a question | hold |
//! |---|---|
//! | 1, 1, 2 | [`TAG`]; the flags [`WHOLE`] and [`TRACKING`]; the sender |
//! | 1, 8, 4, n, repeated | the sort of a name, its count, its length and its bytes |

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use net::level::{Feature, Level};
use raft::{NodeId, Time};
use redis::ClusterView;
use redis::channels::{Change, Sort};
use redis::events::Events;
use runtime::SocketId;

use crate::audience::{Name, Remote};
use crate::clients::Clients;
use crate::clients::front::Message;
use node::shard::front::Host;

const COUNTS: Feature = Feature { what: "counting the subscribers of other nodes", needs: Level(3) };

/// The first byte of the question. No broadcast and no stamp begins with it.
const TAG: u8 = 0x81;

/// The counts replace all earlier ones.
const WHOLE: u8 = 1;
/// Some clients of the sender track keys.
const TRACKING: u8 = 2;

/// The most bytes of a question: some 300,000 names. Other nodes do not count the subscribers of further ones.
const QUESTION_BYTES_MAX: usize = 16 << 20;

/// The time for an answer, and the least time between two questions with all counts.
const INTERVAL: Duration = Duration::from_millis(500);

/// The sender's side.
#[derive(Default)]
pub(crate) struct Telling {
    /// A subscription of this shard has changed in this turn.
    pub(crate) has_news: bool,
    /// This node has had a subscriber or a tracking client.
    has_begun: bool,
    /// [`TRACKING`] or 0, as the other nodes were last told.
    tracking: u8,
    /// The epoch of the nodes that have got all counts. `None`: some may lack any.
    complete_in: Option<u64>,
    repeat_at: Time,
    /// The question's number and the place of each awaited answer.
    awaited: BTreeSet<(u64, usize)>,
}

impl Telling {
    /// Takes a node's answer to question `number`, if that had counts. Empty bytes stand for a missing answer.
    pub(crate) fn on_answer(&mut self, number: u64, answer: &[u8]) {
        if let Some(&place) = self.awaited.range((number, 0)..(number + 1, 0)).next() {
            self.awaited.remove(&place);
            self.complete_in = self.complete_in.filter(|_| !answer.is_empty());
        }
    }
}

fn encode<'n>(node: NodeId, flags: u8, counts: impl Iterator<Item = (&'n Name, u64)>) -> Vec<u8> {
    let mut out = [[TAG, flags], node.0.to_le_bytes()].concat();
    for ((sort, name), count) in counts {
        if out.len() + name.len() <= QUESTION_BYTES_MAX {
            out.push(*sort as u8);
            out.extend(count.to_le_bytes());
            out.extend(u32::try_from(name.len()).expect("it fits the question").to_le_bytes());
            out.extend_from_slice(name);
        }
    }
    out
}

/// Takes the next count from the front of `bytes`.
fn next_count(bytes: &mut &[u8]) -> Option<(Name, u64)> {
    let (sort, rest) = bytes.split_first()?;
    let (count, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let name;
    (name, *bytes) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    Some(((Sort::from_byte(*sort)?, name.to_vec()), u64::from_le_bytes(*count)))
}

impl Clients {
    /// Subscriptions of a connection begin or end.
    #[inline]
    pub(crate) fn change_subscriptions(&mut self, socket: SocketId, changes: Vec<Change>) {
        for change in changes {
            self.shared.audience.lock().change(change.clone());
            self.messaging.channels.change(socket, change);
            self.messaging.telling.has_news = true;
        }
    }

    /// Has the changed counts sent to the other nodes.
    pub(crate) fn tell_changed_counts(&mut self, host: &mut Host<'_>) {
        if self.shard != 0 {
            return host.send(0, Message::Subscribed);
        }
        self.messaging.telling.has_begun = true;
        let mut tables = self.shared.audience.lock();
        let names = std::mem::take(&mut tables.untold);
        let question = encode(
            self.directory.node,
            self.messaging.telling.tracking,
            names.iter().map(|name| (name, tables.own.of(name))),
        );
        drop(tables);
        if !names.is_empty() {
            self.tell_counts(host, &question);
        }
    }

    /// Follows the coming and going of other nodes, and sends all counts if some node may lack any.
    pub(crate) fn review_counts(&mut self, host: &mut Host<'_>) {
        if self.shard != 0 {
            return;
        }
        let tracking = if self.directory.has_tracking_clients() { TRACKING } else { 0 };
        if std::mem::replace(&mut self.messaging.telling.tracking, tracking) != tracking {
            self.messaging.telling.has_begun = true;
            self.tell_counts(host, &encode(self.directory.node, tracking, std::iter::empty()));
        }
        let (nodes, now, telling) =
            (&self.directory.nodes, self.connections.now, &mut self.messaging.telling);
        let (epoch, mut tables) = (nodes.epoch(), self.shared.audience.lock());
        tables.others.retain(|node, remote| {
            remote.is_away = !nodes.is_reachable(*node);
            remote.boot == nodes.boot(*node)
        });
        let has_events = self.view.setup().settings.events != Events::default();
        let listens = |remote: &Remote| remote.is_tracking || has_events && !remote.counts.0.is_empty();
        let has_listeners = tables.others.values().any(|remote| !remote.is_away && listens(remote));
        self.directory.has_remote_listeners.store(has_listeners, Ordering::Relaxed);
        if telling.has_begun && telling.complete_in != Some(epoch) && telling.repeat_at <= now {
            (telling.complete_in, telling.repeat_at) = (Some(epoch), now + INTERVAL);
            if self.directory.allows(&COUNTS).is_err() {
                return telling.complete_in = None;
            }
            let question = encode(
                self.directory.node,
                WHOLE | tracking,
                tables.own.0.iter().map(|(name, count)| (name, *count)),
            );
            drop(tables);
            self.tell_counts(host, &question);
        }
    }

    fn tell_counts(&mut self, host: &mut Host<'_>, question: &[u8]) {
        if self.directory.allows(&COUNTS).is_err() {
            return;
        }
        let (number, nodes) = (self.messaging.open_broadcasts.take_number(), &self.directory.nodes);
        let asked = host.ask_nodes(number, question, self.connections.now + INTERVAL);
        self.messaging.telling.awaited.extend((0..asked).map(|place| (number, place)));
        if asked + 1 < nodes.all().iter().filter(|facts| nodes.is_reachable(facts.node)).count() {
            self.messaging.telling.complete_in = None;
        }
    }

    /// Takes the counts of another node. False: the question is another one.
    pub(crate) fn on_counts(&mut self, question: &[u8]) -> bool {
        let [TAG, flags, low, high, ref counts @ ..] = *question else { return false };
        let (node, mut counts) = (NodeId(u16::from_le_bytes([low, high])), counts);
        let (boot, mut tables) = (self.directory.nodes.boot(node), self.shared.audience.lock());
        let remote = tables.others.entry(node).or_default();
        if flags & WHOLE != 0 || remote.boot != boot {
            *remote = Remote { boot, ..Remote::default() };
        }
        remote.is_tracking = flags & TRACKING != 0;
        std::iter::from_fn(|| next_count(&mut counts))
            .for_each(|(name, count)| remote.counts.set(name, count));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_as_far_as_they_are_whole() {
        let counts = [((Sort::Pattern, b"n*".to_vec()), 3), ((Sort::Shard, Vec::new()), 0)];
        let question = encode(NodeId(2), WHOLE, counts.iter().map(|(name, count)| (name, *count)));
        assert_eq!(question[..4], [TAG, 1, 2, 0]);
        for end in 4..=question.len() {
            let mut bytes = &question[4..end];
            let read: Vec<_> = std::iter::from_fn(|| next_count(&mut bytes)).collect();
            assert_eq!(read, counts[..usize::from(end >= 19) + usize::from(end == question.len())]);
        }
    }
}
