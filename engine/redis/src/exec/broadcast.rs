//! What all shards of all nodes are told or asked, and its bytes. Scripts and connections send it.

use super::users::Denied;
use crate::base::events::CHANNEL_PREFIX;
use crate::base::pack::{Pack, put_number};
use crate::entry::codec::Reader;

/// The first byte of [`Broadcast::Several`].
const SEVERAL: u8 = 14;

/// The kind of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Sort {
    /// A channel.
    Channel = 0,
    /// All channels that match a pattern.
    Pattern,
    /// A channel of SPUBLISH.
    Shard,
}

impl Sort {
    /// The sort of this number.
    pub fn from_byte(byte: u8) -> Option<Sort> {
        [Sort::Channel, Sort::Pattern, Sort::Shard].into_iter().find(|sort| *sort as u8 == byte)
    }

    /// Whether a subscription to this name may get keyspace events. A pattern is judged by its literal
    /// beginning.
    pub fn may_bring_events(self, name: &[u8]) -> bool {
        let prefix = CHANNEL_PREFIX.as_bytes();
        let wildcard = name.iter().take(prefix.len()).position(|byte| b"*?[\\".contains(byte));
        match (self, wildcard) {
            (Sort::Shard, _) => false,
            (Sort::Pattern, Some(at)) => prefix.starts_with(&name[..at]),
            _ => name.starts_with(prefix),
        }
    }

    /// What clients are told of a message, of a subscription and of its end.
    pub(crate) fn words(self) -> [&'static str; 3] {
        match self {
            Sort::Channel => ["message", "subscribe", "unsubscribe"],
            Sort::Pattern => ["pmessage", "psubscribe", "punsubscribe"],
            Sort::Shard => ["smessage", "ssubscribe", "sunsubscribe"],
        }
    }
}

/// The subscribers of all nodes, as a leader knows them.
pub trait Receivers: std::fmt::Debug {
    /// How many subscribers get a message of this channel. `None`: this node is in the minority of a
    /// partition, and the subscribers of the other side would miss the message unawares.
    fn count(&self, sort: Sort, channel: &[u8]) -> Option<u64>;
}

/// What all shards of all nodes are told, or asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Broadcast {
    /// A message. The answer is the number of its receivers.
    Publish {
        /// The kind of channel.
        sort: Sort,
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        message: Vec<u8>,
    },
    /// Asks for the names that have subscribers.
    Names {
        /// The kind of subscription.
        sort: Sort,
        /// The pattern that the names must match.
        pattern: Option<Vec<u8>>,
    },
    /// Asks for the number of subscribers of each name.
    Counts {
        /// The kind of subscription.
        sort: Sort,
        /// The channels.
        names: Vec<Vec<u8>>,
    },
    /// CLIENT PAUSE.
    Pause {
        /// For how long; 0 ends it.
        ms: u64,
        /// Whether all commands wait, or writes only.
        holds_reads: bool,
    },
    /// Answer once this version of the [setup](crate::Setup) is in force.
    AwaitSetup(u64),
    /// A script has called what its user may not.
    Denied(Denied),
    /// SCRIPT FLUSH: forget the [texts of scripts](crate::ScriptTexts).
    FlushScripts {
        /// The node of the client, which has done so in the order of that client's commands.
        from: u64,
    },
    /// SCRIPT KILL and FUNCTION KILL; the answer is how many scripts end.
    KillScripts,
    /// CLIENT LIST, KILL or UNBLOCK. The answer has the lines of the list, or the number of connections.
    Clients {
        /// The id of the connection that asks.
        asker: u64,
        /// The words of the command.
        words: Vec<Vec<u8>>,
    },
    /// An invalidation that CLIENT TRACKING redirects to a connection of another node.
    Invalidate {
        /// The id of that connection.
        to: u64,
        /// `None`: all keys. Without keys it only announces the redirection.
        keys: Option<Vec<Vec<u8>>>,
    },
    /// The connection of this id, to which invalidations are redirected, does not exist.
    RedirectLost(u64),
    /// The encoded messages and denials of one script or transaction, in their order, and its rank among those of its group.
    Several(Vec<Vec<u8>>, Option<Rank>),
}

/// The place of a script or transaction among those that have published in its group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rank {
    /// The group. A leader of release 0.3.0 gives its first slot.
    pub group: u32,
    /// The term of the leader that has decided it.
    pub term: u64,
    /// The count of the earlier ones in that term.
    pub number: u64,
}

impl Rank {
    /// The first rank of the cross-group transactions that a shard coordinates. They count as a group whose number no group has, and
    /// each start of the node begins a term.
    pub fn first_of_shard(node: raft::NodeId, shard: u16, boot: u64) -> Rank {
        Rank { group: !(u32::from(shard) << 16 | u32::from(node.0)), term: boot, number: 0 }
    }

    /// Its bytes.
    pub fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        [self.group.into(), self.term, self.number]
            .into_iter()
            .for_each(|number| put_number(&mut out, number));
        out
    }

    /// Reads ranks that follow each other.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Rank> {
        let mut pack = Pack(bytes);
        std::iter::from_fn(move || {
            Some(Rank { group: pack.number()?, term: pack.number()?, number: pack.number()? })
        })
    }
}

impl Broadcast {
    /// Ranked messages that also wait for the ranks below those in `awaited`, which are of other groups. Each of those travels as an
    /// empty message in front.
    pub(crate) fn ranked(mut messages: Vec<Vec<u8>>, rank: Rank, awaited: &[Rank]) -> Broadcast {
        messages.splice(..0, awaited.iter().map(|rank| Broadcast::Several(Vec::new(), Some(*rank)).encode()));
        Broadcast::Several(messages, Some(rank))
    }

    /// The ranks that other groups must reach before these messages are delivered.
    pub fn awaited_ranks(&self) -> Vec<Rank> {
        let Broadcast::Several(all, _) = self else { return Vec::new() };
        let rank_of = |bytes: &Vec<u8>| match Broadcast::decode(bytes)? {
            Broadcast::Several(_, rank) => rank,
            _ => None,
        };
        all.iter().take_while(|bytes| bytes.starts_with(&[SEVERAL])).filter_map(rank_of).collect()
    }

    /// Takes the rank from these messages, and returns an empty broadcast that fills their place in the order.
    pub fn give_up_rank(&mut self) -> Option<Broadcast> {
        let Broadcast::Several(_, rank) = self else { return None };
        Some(Broadcast::ranked(Vec::new(), rank.take()?, &self.awaited_ranks()))
    }

    /// As bytes for another node: `[what 1][sort 1]`, then strings as in [logs](crate::codec).
    pub fn encode(&self) -> Vec<u8> {
        let (number, rank_bytes);
        let (what, sort, strings): (u8, Sort, Vec<&[u8]>) = match self {
            Broadcast::Publish { sort, channel, message } => (0, *sort, vec![channel, message]),
            Broadcast::Names { sort, pattern } => (1, *sort, pattern.iter().map(Vec::as_slice).collect()),
            Broadcast::Counts { sort, names } => (2, *sort, names.iter().map(Vec::as_slice).collect()),
            Broadcast::Pause { ms, holds_reads } => {
                number = ms.to_le_bytes();
                (3 + u8::from(*holds_reads), Sort::Channel, vec![&number])
            }
            Broadcast::AwaitSetup(version) => {
                number = version.to_le_bytes();
                (5, Sort::Channel, vec![&number])
            }
            Broadcast::FlushScripts { from } => {
                number = from.to_le_bytes();
                (9, Sort::Channel, vec![&number])
            }
            Broadcast::Denied(denied) => (6, Sort::Channel, denied.0.iter().map(Vec::as_slice).collect()),
            Broadcast::KillScripts => (7, Sort::Channel, Vec::new()),
            Broadcast::Clients { asker, words } => {
                number = asker.to_le_bytes();
                (
                    10,
                    Sort::Channel,
                    [&number[..]].into_iter().chain(words.iter().map(Vec::as_slice)).collect(),
                )
            }
            Broadcast::Invalidate { to, keys } => {
                number = to.to_le_bytes();
                let strings = [&number[..]].into_iter().chain(keys.iter().flatten().map(Vec::as_slice));
                (11 + u8::from(keys.is_none()), Sort::Channel, strings.collect())
            }
            Broadcast::RedirectLost(id) => {
                number = id.to_le_bytes();
                (13, Sort::Channel, vec![&number])
            }
            Broadcast::Several(all, rank) => {
                rank_bytes = rank.map(Rank::encode).unwrap_or_default();
                (SEVERAL, Sort::Channel, all.iter().chain([&rank_bytes]).map(Vec::as_slice).collect())
            }
        };
        let mut out = vec![what, sort as u8];
        crate::entry::codec::put_strings(&mut out, &strings);
        out
    }

    /// From bytes of another node; `None`: they are nothing that this version knows.
    pub fn decode(bytes: &[u8]) -> Option<Broadcast> {
        let [what, sort, rest @ ..] = bytes else { return None };
        let sort = Sort::from_byte(*sort)?;
        let (mut reader, mut strings) = (Reader::new(rest), Vec::new());
        while !reader.is_empty() {
            strings.push(reader.bytes().ok()?.to_vec());
        }
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        Some(match (*what, strings.len()) {
            (0, 2) => {
                let message = strings.pop()?;
                Broadcast::Publish { sort, channel: strings.pop()?, message }
            }
            (1, 0 | 1) => Broadcast::Names { sort, pattern: strings.pop() },
            (2, _) => Broadcast::Counts { sort, names: strings },
            (3 | 4, 1) => Broadcast::Pause { ms: number(&strings[0])?, holds_reads: *what == 4 },
            (5, 1) => Broadcast::AwaitSetup(number(&strings[0])?),
            (9, 1) => Broadcast::FlushScripts { from: number(&strings[0])? },
            (6, _) => Broadcast::Denied(Denied(strings.try_into().ok()?)),
            (7, 0) => Broadcast::KillScripts,
            (10, 1..) => Broadcast::Clients { asker: number(&strings.remove(0))?, words: strings },
            (11 | 12, 1..) => Broadcast::Invalidate {
                to: number(&strings.remove(0))?,
                keys: (*what == 11).then_some(strings),
            },
            (13, 1) => Broadcast::RedirectLost(number(&strings[0])?),
            (SEVERAL, 1..) => {
                let rank = Rank::decode_all(&strings.pop()?).next();
                Broadcast::Several(strings, rank)
            }
            _ => return None,
        })
    }
}
