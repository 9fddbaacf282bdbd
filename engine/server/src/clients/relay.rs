//! The count of the messages that each node has published. A link can lose messages, so a node that finds a gap in
//! another's count dismisses the subscribers that may have missed one.
//!
//! From feature level 3 on, shard 0 puts a [`Stamp`] in front of each message to other nodes. It also sends the stamp alone, as
//! a *probe*, until all nodes have confirmed it: the last message may be the lost one. A probe also tells the nodes the
//! sender's Sentinel port.

use std::collections::BTreeMap;
use std::time::Duration;

use net::level::{Feature, Level};
use raft::{NodeId, Time};

use super::Clients;
use super::front::Message;
use node::shard::front::Host;
use node::shard::settings::ShardSettings;

const STAMPS: Feature = Feature { what: "counting the messages between nodes", needs: Level(3) };

/// The first byte of a stamp. No [broadcast](redis::Broadcast::encode) begins with it.
const TAG: u8 = 0x80;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// What a node has published. Its bytes are [`TAG`] and the fields, each in 8 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) node: u64,
    /// Differs with each start of the node.
    pub(super) start: u64,
    /// The messages of this start, before the one that follows the stamp.
    pub(super) published: u64,
    /// The age of the newest of them.
    pub(super) age_us: u64,
    /// 0 without one.
    pub(super) sentinel_port: u64,
}

impl Stamp {
    fn encode(self, message: &[u8]) -> Vec<u8> {
        let fields =
            [self.node, self.start, self.published, self.age_us, self.sentinel_port].map(u64::to_le_bytes);
        [&[TAG], fields.as_flattened(), message].concat()
    }

    /// Splits a question into its stamp and its message, which a probe lacks.
    pub(super) fn split(question: &[u8]) -> Option<(Stamp, &[u8])> {
        let (fields, message) = question.strip_prefix(&[TAG])?.split_first_chunk::<40>()?;
        let [node, start, published, age_us, sentinel_port] =
            std::array::from_fn(|at| u64::from_le_bytes(fields.as_chunks().0[at]));
        Some((Stamp { node, start, published, age_us, sentinel_port }, message))
    }
}

/// The newest stamp of each other node, with its message counted.
#[derive(Default)]
pub(super) struct Heard(BTreeMap<NodeId, Stamp>);

impl Heard {
    pub(super) fn sentinel_port(&self, node: NodeId) -> Option<u16> {
        u16::try_from(self.0.get(&node)?.sentinel_port).ok().filter(|port| *port != 0)
    }

    /// Records a stamp. Returns whether messages before it are missing.
    pub(super) fn add(&mut self, stamp: Stamp, has_message: bool) -> bool {
        let Ok(node) = u16::try_from(stamp.node) else { return false };
        let counted = Stamp { published: stamp.published.saturating_add(has_message.into()), ..stamp };
        let known = self.0.insert(NodeId(node), counted).filter(|known| known.start == stamp.start);
        stamp.published > known.map_or(0, |known| known.published)
    }
}

/// The sender's side, on shard 0.
#[derive(Default)]
pub(super) struct Relay {
    own: Stamp,
    published_at: Time,
    probe: Probe,
}

/// The last probe.
#[derive(Default)]
struct Probe {
    /// The number of its question.
    number: Option<u64>,
    /// The count that it told, and the directory's epoch if it told a port: a node that restarts forgets the port.
    told: (u64, u64),
    /// The nodes that have not confirmed it.
    missing: usize,
    repeat_at: Time,
}

impl Relay {
    pub(super) fn new(settings: &ShardSettings) -> Relay {
        let (node, start) = (settings.directory.node.0.into(), settings.seed);
        let sentinel_port = settings.options.sentinel.as_ref().map_or(0, |address| address.port.into());
        Relay { own: Stamp { node, start, sentinel_port, ..Stamp::default() }, ..Relay::default() }
    }

    fn stamp(&self, now: Time) -> Stamp {
        Stamp { age_us: now.0.saturating_sub(self.published_at.0), ..self.own }
    }

    /// Takes a node's answer to question `number`, if that is the last probe. Empty bytes stand for a missing answer.
    pub(super) fn on_answer(&mut self, number: u64, answer: &[u8]) {
        if self.probe.number == Some(number) && !answer.is_empty() {
            self.probe.missing = self.probe.missing.saturating_sub(1);
        }
    }
}

impl Clients {
    /// Counts an encoded message and stamps it, if the cluster's level allows that.
    pub(super) fn stamped(&mut self, message: Vec<u8>) -> Vec<u8> {
        if self.directory.allows(&STAMPS).is_err() {
            return message;
        }
        let (relay, now) = (&mut self.relay, self.connections.now);
        let question = relay.stamp(now).encode(&message);
        (relay.own.published, relay.published_at) = (relay.own.published + 1, now);
        question
    }

    /// Sends a probe, if one is due.
    pub(super) fn probe(&mut self, host: &mut Host<'_>) {
        let (relay, now) = (&mut self.relay, self.connections.now);
        let told =
            (relay.own.published, if relay.own.sentinel_port == 0 { 0 } else { self.directory.epoch() });
        let is_due = (relay.probe.missing > 0 || relay.probe.told != told) && relay.probe.repeat_at <= now;
        if !is_due || self.shard != 0 || self.directory.allows(&STAMPS).is_err() {
            return;
        }
        let (number, repeat_at) = (self.open_broadcasts.take_number(), now + PROBE_INTERVAL);
        let missing = self.directory.nodes.all().len().saturating_sub(1);
        relay.probe = Probe { number: Some(number), told, missing, repeat_at };
        host.ask_nodes(number, &relay.stamp(now).encode(&[]), repeat_at);
    }

    /// Records another node's stamp, and tells all shards of a gap.
    pub(super) fn on_stamp(&mut self, host: &mut Host<'_>, stamp: Stamp, has_message: bool) {
        if self.shared.heard().add(stamp, has_message) {
            let published_at = Time(self.connections.now.0.saturating_sub(stamp.age_us));
            host.other_shards().for_each(|shard| host.send(shard, Message::Missed(published_at)));
            self.on_missed(published_at);
        }
    }

    /// Dismisses the subscribers that were connected when a missing message was published.
    pub(super) fn on_missed(&mut self, published_at: Time) {
        self.dismiss(|client| client.hears_nodes() && client.connected_at <= published_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_found_once_and_a_restart_is_none() {
        let mut heard = Heard::default();
        let hear = |(start, published, message): (u64, u64, &str)| {
            let question = Stamp { node: 2, start, published, ..Stamp::default() }.encode(message.as_bytes());
            assert_eq!(Stamp::split(&question[..question.len() - message.len() - 1]), None);
            let (stamp, message) = Stamp::split(&question).unwrap();
            heard.add(stamp, !message.is_empty())
        };
        let stamps = [
            (7, 0, "a"),
            (7, 1, ""),
            (7, 2, "c"),
            (7, 3, "d"),
            (7, 5, ""),
            (7, 5, ""),
            (8, 0, "a"),
            (9, 1, ""),
        ];
        assert_eq!(stamps.map(hear), [false, false, true, false, true, false, false, true]);
    }
}
