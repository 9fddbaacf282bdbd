//! The count of the messages that each node has published. A link can lose messages, so a node that finds a gap in
//! another's count dismisses the subscribers that may have missed one.
//!
//! From feature level 3 on, shard 0 puts a [`Stamp`] in front of each message to other nodes. It also sends the stamp alone, as
//! a *probe*, until all nodes have confirmed it: the last message may be the lost one. A probe also tells the nodes the
//! sender's Sentinel port.
//!
//! A sender may die before it reaches a node again, or its link to that node may stay broken. So a message
//! that a node has not confirmed is followed by a probe at once, and every node appends to its own probes the
//! last ones of the senders that are gone or have a broken link.

use std::collections::BTreeMap;
use std::time::Duration;

use net::level::{Feature, Level};
use raft::{NodeId, Time};

use crate::clients::Clients;
use crate::clients::front::Message;
use node::directory::Directory;
use node::shard::front::Host;
use node::shard::settings::ShardSettings;

const STAMPS: Feature = Feature { what: "counting the messages between nodes", needs: Level(3) };

/// The first byte of a stamp. No [broadcast](redis::Broadcast::encode) begins with it.
const TAG: u8 = 0x80;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The starts of each node whose last probes are passed on. Twice as many are kept, so that no node hears of one that it has forgotten.
const STARTS_PASSED_ON: usize = 8;

/// What a node has published. Its bytes are [`TAG`] and the fields, each in 8 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Stamp {
    node: NodeId,
    /// Differs with each start of the node.
    start: u64,
    /// The messages of this start, before the one that follows the stamp.
    published: u64,
    /// The age of the newest of them.
    age_us: u64,
    /// 0 without one.
    sentinel_port: u64,
}

impl Stamp {
    fn encode(self, message: &[u8]) -> Vec<u8> {
        let fields = [self.node.0.into(), self.start, self.published, self.age_us, self.sentinel_port]
            .map(u64::to_le_bytes);
        [&[TAG], fields.as_flattened(), message].concat()
    }

    /// Splits a question into its stamp and its message, which a probe lacks.
    fn split(question: &[u8]) -> Option<(Stamp, &[u8])> {
        let (fields, message) = question.strip_prefix(&[TAG])?.split_first_chunk::<40>()?;
        let [node, start, published, age_us, sentinel_port] =
            std::array::from_fn(|at| u64::from_le_bytes(fields.as_chunks().0[at]));
        Some((
            Stamp { node: NodeId(node.try_into().ok()?), start, published, age_us, sentinel_port },
            message,
        ))
    }
}

/// What this node has heard of one start of another.
#[derive(Default)]
struct Start {
    /// The newest stamp, with its message counted.
    stamp: Stamp,
    /// Some of its probes, each with its arrival and the boot number that its node had then. The last is the
    /// newest.
    probes: Vec<(Stamp, Time, Option<u64>)>,
}

impl Start {
    /// Records a probe. The two oldest stay, so that one becomes ripe however often probes come.
    fn add_probe(&mut self, probe: (Stamp, Time, Option<u64>)) {
        self.probes.truncate(2);
        self.probes.push(probe);
    }

    /// The newest recorded probe whose messages have had the time to reach all nodes. It forgets the older
    /// ones.
    fn ripe_probe(&mut self, now: Time) -> Option<(Stamp, Time, Option<u64>)> {
        let ripe = self.probes.iter().rposition(|(_, at, _)| *at + PROBE_INTERVAL <= now)?;
        self.probes.drain(..ripe);
        self.probes.first().copied()
    }
}

/// The latest starts of each other node, the newest first.
#[derive(Default)]
pub(crate) struct Heard(BTreeMap<NodeId, Vec<Start>>);

impl Heard {
    pub(crate) fn sentinel_port(&self, node: NodeId) -> Option<u16> {
        u16::try_from(self.0.get(&node)?.first()?.stamp.sentinel_port).ok().filter(|port| *port != 0)
    }

    /// Records a stamp. Returns whether messages before it are missing.
    fn add(&mut self, stamp: Stamp, carrier: Carrier, now: Time) -> bool {
        let starts = self.0.entry(stamp.node).or_default();
        let found = starts.iter().position(|start| start.stamp.start == stamp.start);
        let mut start = found.map(|place| starts.remove(place)).unwrap_or_default();
        let known = start.stamp.published;
        let counted = stamp.published.saturating_add((carrier == Carrier::Message).into());
        start.stamp = Stamp { published: counted.max(known), ..stamp };
        if let Carrier::Probe { boot } = carrier {
            start.add_probe((stamp, now, boot));
        }
        // Only a node's own stamp says which of its starts is the newest.
        let place = if carrier == Carrier::Witness { found.unwrap_or(starts.len().min(1)) } else { 0 };
        starts.insert(place, start);
        starts.truncate(2 * STARTS_PASSED_ON);
        stamp.published > known
    }

    /// The ripe probes of the starts that cannot tell all nodes themselves: they have ended, or have a broken
    /// link.
    fn probes_to_pass_on(&mut self, directory: &Directory, now: Time) -> Vec<Stamp> {
        let (nodes, mut stamps) = (&directory.nodes, Vec::new());
        for (&node, starts) in &mut self.0 {
            let ripe = starts.iter_mut().take(STARTS_PASSED_ON).filter_map(|start| start.ripe_probe(now));
            for (stamp, at, boot) in ripe.filter(|(stamp, ..)| stamp.published > 0) {
                let is_gone = !nodes.is_reachable(node) || nodes.boot(node) != boot;
                if is_gone || directory.has_broken_link(node) && !runtime::mutant!("messages.gap_awaits_link")
                {
                    stamps.push(Stamp { age_us: stamp.age_us.saturating_add(now.0 - at.0), ..stamp });
                }
            }
        }
        stamps
    }
}

/// What has brought a stamp.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Carrier {
    Message,
    Probe {
        boot: Option<u64>,
    },
    /// The probe of another node.
    Witness,
}

/// The sender's side, on shard 0.
#[derive(Default)]
pub(crate) struct Relay {
    own: Stamp,
    published_at: Time,
    probe: Probe,
}

/// The last probe.
#[derive(Default)]
struct Probe {
    /// The number of its question.
    number: Option<u64>,
    /// The sum of the counts that it told, and the directory's epoch if it told a port: a node that restarts forgets the port.
    told: (u64, u64),
    /// The nodes that have not confirmed it.
    missing: usize,
    repeat_at: Time,
}

impl Relay {
    pub(crate) fn new(settings: &ShardSettings) -> Relay {
        let (node, start) = (settings.directory.node, settings.seed);
        let sentinel_port = settings.options.sentinel.as_ref().map_or(0, |address| address.port.into());
        Relay { own: Stamp { node, start, sentinel_port, ..Stamp::default() }, ..Relay::default() }
    }

    fn stamp(&self, now: Time) -> Stamp {
        Stamp { age_us: now.0.saturating_sub(self.published_at.0), ..self.own }
    }

    /// Takes a node's answer to question `number`, if that is the last probe. Empty bytes stand for a missing answer.
    pub(crate) fn on_answer(&mut self, number: u64, answer: &[u8]) {
        if self.probe.number == Some(number) && !answer.is_empty() {
            self.probe.missing = self.probe.missing.saturating_sub(1);
        }
    }
}

impl Clients {
    /// Counts an encoded message and stamps it, if the cluster's level allows that.
    pub(crate) fn stamped(&mut self, message: Vec<u8>) -> Vec<u8> {
        if self.directory.allows(&STAMPS).is_err() {
            return message;
        }
        let (relay, now) = (&mut self.messaging.relay, self.connections.now);
        let question = relay.stamp(now).encode(&message);
        (relay.own.published, relay.published_at) = (relay.own.published + 1, now);
        question
    }

    /// Sends a probe, if one is due. With `is_urgent`, new counts do not wait for the interval.
    pub(crate) fn probe(&mut self, host: &mut Host<'_>, is_urgent: bool) {
        let (relay, now) = (&mut self.messaging.relay, self.connections.now);
        let is_time = relay.probe.repeat_at <= now;
        if self.shard != 0 || !(is_time || is_urgent) || self.directory.allows(&STAMPS).is_err() {
            return;
        }
        let mut stamps = vec![relay.stamp(now)];
        if !runtime::mutant!("messages.gap_dies_with_sender") {
            stamps.extend(self.shared.heard().probes_to_pass_on(&self.directory, now));
        }
        let sum = stamps.iter().fold(0_u64, |sum, stamp| sum.wrapping_add(stamp.published));
        let told = (sum, if relay.own.sentinel_port == 0 { 0 } else { self.directory.epoch() });
        if relay.probe.told == told && !(is_time && relay.probe.missing > 0) {
            return;
        }
        let (number, repeat_at) = (self.messaging.open_broadcasts.take_number(), now + PROBE_INTERVAL);
        let missing = self.directory.nodes.all().len().saturating_sub(1);
        relay.probe = Probe { number: Some(number), told, missing, repeat_at };
        let question: Vec<u8> = stamps.iter().flat_map(|stamp| stamp.encode(&[])).collect();
        host.ask_nodes(number, &question, repeat_at);
    }

    /// Records the stamps in front of another node's question, and tells all shards of a gap. Returns the rest, which a probe lacks.
    pub(crate) fn on_stamps<'q>(&mut self, host: &mut Host<'_>, mut question: &'q [u8]) -> &'q [u8] {
        let (now, mut is_first) = (self.connections.now, true);
        while let Some((stamp, rest)) = Stamp::split(question) {
            let carrier = match rest {
                _ if !is_first => Carrier::Witness,
                [] | [TAG, ..] => Carrier::Probe { boot: self.directory.nodes.boot(stamp.node) },
                _ => Carrier::Message,
            };
            if stamp.node != self.directory.node && self.shared.heard().add(stamp, carrier, now) {
                let published_at = Time(now.0.saturating_sub(stamp.age_us));
                host.other_shards().for_each(|shard| host.send(shard, Message::Missed(published_at)));
                self.on_missed(published_at);
            }
            (question, is_first) = (rest, false);
        }
        question
    }

    /// Dismisses the subscribers that were connected when a missing message was published.
    pub(crate) fn on_missed(&mut self, published_at: Time) {
        self.dismiss(|client| client.hears_nodes() && client.connected_at <= published_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_becomes_ripe_however_often_probes_come() {
        let mut start = Start::default();
        let ripe_after = |tenth: u64| {
            let now = Time(tenth * 100_000);
            if tenth <= 20 {
                start.add_probe((Stamp { published: tenth, ..Stamp::default() }, now, None));
            }
            start.ripe_probe(now).map_or(0, |(stamp, ..)| stamp.published)
        };
        let ripe: Vec<u64> = (1..=25).map(ripe_after).collect();
        assert!((1..).zip(&ripe).skip(5).all(|(tenth, ripe)| (5..=10).contains(&(tenth - ripe))), "{ripe:?}");
        assert_eq!((&ripe[..5], ripe[24]), (&[0; 5][..], 20));
    }

    #[test]
    fn a_gap_is_found_once_and_a_restart_is_none() {
        let mut heard = Heard::default();
        let hear = |(start, published, message): (u64, u64, &str)| {
            let question =
                Stamp { node: NodeId(2), start, published, ..Stamp::default() }.encode(message.as_bytes());
            assert_eq!(Stamp::split(&question[..question.len() - message.len() - 1]), None);
            let (stamp, message) = Stamp::split(&question).unwrap();
            heard.add(
                stamp,
                if message.is_empty() { Carrier::Probe { boot: None } } else { Carrier::Message },
                Time(0),
            )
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
        let witnessed = |(start, published)| {
            heard.add(
                Stamp { node: NodeId(2), start, published, ..Stamp::default() },
                Carrier::Witness,
                Time(0),
            )
        };
        assert_eq!(
            [(7, 4), (7, 5), (8, 2), (8, 2), (6, 1)].map(witnessed),
            [false, false, true, false, true]
        );
        assert_eq!(heard.0[&NodeId(2)][0].stamp.start, 9);
    }
}
