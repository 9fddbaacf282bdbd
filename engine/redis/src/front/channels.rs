//! The subscriptions of a connection and of a shard, and the messages to subscribers.

use std::collections::{BTreeSet, HashMap};

use net::resp::{Proto, reply};

use crate::base::events::CHANNEL_PREFIX;
use crate::base::{glob, proto};
use crate::exec::broadcast::{Broadcast, Sort};

/// What a connection has subscribed to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriptions {
    all: BTreeSet<(Sort, Vec<u8>)>,
    /// How many of them are to channels of SPUBLISH.
    to_shards: usize,
    /// What the shard has not been told yet.
    changes: Vec<Change>,
}

/// A subscription begins or ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The kind of subscription.
    pub sort: Sort,
    /// The channel or pattern.
    pub name: Vec<u8>,
    /// It has subscribed.
    pub is_on: bool,
}

impl Subscriptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// How many of a sort count together: channels and patterns, or those of SPUBLISH.
    pub(crate) fn count(&self, sort: Sort) -> usize {
        if sort == Sort::Shard { self.to_shards } else { self.all.len() - self.to_shards }
    }

    /// Whether any of them may get keyspace events.
    pub(crate) fn may_bring_events(&self) -> bool {
        let first_channel = self.all.range((Sort::Channel, Vec::from(CHANNEL_PREFIX))..).take(1);
        let patterns = self.all.range((Sort::Pattern, Vec::new())..(Sort::Shard, Vec::new()));
        first_channel.chain(patterns).any(|(sort, name)| sort.may_bring_events(name))
    }

    pub(crate) fn names(&self, sort: Sort) -> Vec<Vec<u8>> {
        self.all.iter().filter(|(other, _)| *other == sort).map(|(_, name)| name.clone()).collect()
    }

    pub(crate) fn change(&mut self, sort: Sort, name: &[u8], is_on: bool) {
        let entry = (sort, name.to_vec());
        let has_changed = if is_on { self.all.insert(entry) } else { self.all.remove(&entry) };
        if has_changed {
            let to_shard = usize::from(sort == Sort::Shard);
            self.to_shards = if is_on { self.to_shards + to_shard } else { self.to_shards - to_shard };
            self.changes.push(Change { sort, name: name.to_vec(), is_on });
        }
    }

    /// Ends all subscriptions.
    pub(crate) fn end(&mut self) {
        self.to_shards = 0;
        for (sort, name) in std::mem::take(&mut self.all) {
            self.changes.push(Change { sort, name, is_on: false });
        }
    }

    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }
}

/// The subscribers among the connections of a shard, by channel and pattern.
#[derive(Debug)]
pub struct Channels<Id> {
    /// By sort: each message goes through all patterns, and no further.
    by_name: [HashMap<Vec<u8>, Vec<Id>>; 3],
}

impl<Id> Default for Channels<Id> {
    fn default() -> Self {
        Self { by_name: [HashMap::new(), HashMap::new(), HashMap::new()] }
    }
}

impl<Id: Copy + PartialEq> Channels<Id> {
    /// A subscription begins or ends.
    pub fn change(&mut self, of: Id, Change { sort, name, is_on }: Change) {
        let names = &mut self.by_name[sort as usize];
        if is_on {
            names.entry(name).or_default().push(of);
        } else if let Some(ids) = names.get_mut(&name) {
            ids.retain(|id| *id != of);
            if ids.is_empty() {
                names.remove(&name);
            }
        }
    }

    /// How many channels, patterns and channels of SPUBLISH have a subscriber.
    pub fn counts(&self) -> [usize; 3] {
        self.by_name.each_ref().map(HashMap::len)
    }

    /// The receivers of a message, each with its pattern if it has subscribed to one.
    pub fn receivers<'s>(
        &'s self,
        sort: Sort,
        channel: &'s [u8],
    ) -> impl Iterator<Item = (Option<&'s [u8]>, Id)> + 's {
        let direct = self.by_name[sort as usize].get(channel).into_iter().flatten();
        let patterns = self.by_name[Sort::Pattern as usize].iter().filter(move |_| sort == Sort::Channel);
        let by_pattern = patterns.filter(|(pattern, _)| glob::matches(pattern, channel));
        let by_pattern = by_pattern.flat_map(|(pattern, ids)| ids.iter().map(|id| (Some(&pattern[..]), *id)));
        direct.map(|id| (None, *id)).chain(by_pattern)
    }

    /// What this shard answers to a question about its connections.
    pub fn answer(&self, broadcast: &Broadcast) -> SubscriberCounts {
        match broadcast {
            Broadcast::Names { sort, pattern } => {
                let is_wanted = |name: &[u8]| pattern.as_ref().is_none_or(|glob| glob::matches(glob, name));
                let names = self.by_name[*sort as usize].iter().filter(|(name, _)| is_wanted(name));
                SubscriberCounts(names.map(|(name, ids)| (name.clone(), ids.len() as u64)).collect())
            }
            Broadcast::Counts { sort, names } => {
                let count = |name| self.by_name[*sort as usize].get(name).map_or(0, Vec::len) as u64;
                SubscriberCounts(names.iter().map(|name| (name.clone(), count(name))).collect())
            }
            _ => SubscriberCounts::default(),
        }
    }
}

/// A message to a client.
pub fn message(
    sort: Sort,
    pattern: Option<&[u8]>,
    channel: &[u8],
    message: &[u8],
    proto: Proto,
    out: &mut Vec<u8>,
) {
    let sort = if pattern.is_some() { Sort::Pattern } else { sort };
    push_header(if pattern.is_some() { 4 } else { 3 }, proto, out);
    reply::bulk(out, sort.words()[0].as_bytes());
    pattern.into_iter().chain([channel, message]).for_each(|part| reply::bulk(out, part));
}

/// The head of something that a client has not asked for with its last command.
pub(crate) fn push_header(len: usize, proto: Proto, out: &mut Vec<u8>) {
    let start = out.len();
    reply::array_header(out, len);
    if proto == Proto::Resp3 {
        out[start] = b'>';
    }
}

/// How many connections some names have, in their order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SubscriberCounts(Vec<(Vec<u8>, u64)>);

impl SubscriberCounts {
    /// The number of receivers of a message.
    pub fn received(count: u64) -> SubscriberCounts {
        SubscriberCounts(vec![(Vec::new(), count)])
    }

    /// The lines of CLIENT LIST about a shard's connections, and their number.
    pub fn listed(lines: Vec<u8>, count: u64) -> SubscriberCounts {
        SubscriberCounts(vec![(lines, count)])
    }

    /// Adds the counts of other shards.
    pub fn add(&mut self, other: SubscriberCounts) {
        let mut places: HashMap<Vec<u8>, usize> =
            self.0.iter().enumerate().map(|(at, (name, _))| (name.clone(), at)).collect();
        for (name, count) in other.0 {
            match places.get(&name) {
                Some(at) => self.0[*at].1 += count,
                None => {
                    places.insert(name.clone(), self.0.len());
                    self.0.push((name, count));
                }
            }
        }
    }

    /// As a reply: names and numbers by turns.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        reply::array_header(&mut out, self.0.len() * 2);
        for (name, count) in &self.0 {
            reply::bulk(&mut out, name);
            reply::integer(&mut out, i64::try_from(*count).unwrap_or(i64::MAX));
        }
        out
    }

    /// What such a reply says.
    pub fn decode(bytes: &[u8]) -> Option<SubscriberCounts> {
        let (len, mut body) = proto::array(bytes)?;
        let mut counts = Vec::new();
        for _ in 0..len / 2 {
            let (name, rest) = proto::split(body)?;
            let (count, rest) = proto::split(rest)?;
            counts.push((proto::bulk(name)?.to_vec(), u64::try_from(proto::integer(count)?).ok()?));
            body = rest;
        }
        Some(SubscriberCounts(counts))
    }

    /// PUBLISH.
    pub(crate) fn total(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let total: u64 = SubscriberCounts::decode(bytes)?.0.iter().map(|(_, count)| count).sum();
        reply::integer(out, i64::try_from(total).ok()?);
        Some(())
    }

    /// The text of CLIENT LIST, from [`SubscriberCounts::listed`].
    pub(crate) fn lines(bytes: &[u8]) -> Option<Vec<u8>> {
        Some(
            SubscriberCounts::decode(bytes)?
                .0
                .into_iter()
                .map(|(lines, _)| lines)
                .collect::<Vec<_>>()
                .concat(),
        )
    }

    /// CLIENT KILL with an address.
    pub(crate) fn one_client(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        match SubscriberCounts::decode(bytes)?.0.iter().any(|(_, count)| *count > 0) {
            true => reply::ok(out),
            false => reply::error(out, format_args!("ERR No such client")),
        }
        Some(())
    }

    /// SCRIPT KILL.
    pub(crate) fn killed(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        match SubscriberCounts::decode(bytes)?.0.iter().any(|(_, count)| *count > 0) {
            true => reply::ok(out),
            false => reply::error(out, format_args!("{}", crate::base::errors::NOT_BUSY)),
        }
        Some(())
    }

    /// PUBSUB CHANNELS.
    pub(crate) fn names(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let SubscriberCounts(counts) = SubscriberCounts::decode(bytes)?;
        reply::array_header(out, counts.len());
        counts.iter().for_each(|(name, _)| reply::bulk(out, name));
        Some(())
    }

    /// PUBSUB NUMPAT.
    pub(crate) fn number(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        reply::integer(out, i64::try_from(SubscriberCounts::decode(bytes)?.0.len()).ok()?);
        Some(())
    }

    /// PUBSUB NUMSUB.
    pub(crate) fn counts(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        SubscriberCounts::decode(bytes)?;
        out.extend_from_slice(bytes);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn change(sort: Sort, name: &str, is_on: bool) -> Change {
        Change { sort, name: name.as_bytes().to_vec(), is_on }
    }

    #[test]
    fn messages_go_to_the_subscribers() {
        let mut channels = Channels::default();
        channels.change(1, change(Sort::Channel, "news", true));
        channels.change(2, change(Sort::Pattern, "n*", true));
        channels.change(3, change(Sort::Shard, "news", true));
        let receivers = |channels: &Channels<u8>, sort, name: &[u8]| -> Vec<(Option<Vec<u8>>, u8)> {
            channels.receivers(sort, name).map(|(glob, id)| (glob.map(<[u8]>::to_vec), id)).collect()
        };
        assert_eq!(receivers(&channels, Sort::Channel, b"news"), [(None, 1), (Some(b"n*".to_vec()), 2)]);
        assert_eq!(receivers(&channels, Sort::Shard, b"news"), [(None, 3)]);
        channels.change(1, change(Sort::Channel, "news", false));
        assert_eq!(receivers(&channels, Sort::Channel, b"news"), [(Some(b"n*".to_vec()), 2)]);
        let asked = Broadcast::Counts { sort: Sort::Shard, names: vec![b"news".to_vec(), b"x".to_vec()] };
        assert_eq!(
            channels.answer(&asked),
            SubscriberCounts(vec![(b"news".to_vec(), 1), (b"x".to_vec(), 0)])
        );
        let all = Broadcast::Names { sort: Sort::Pattern, pattern: None };
        assert_eq!(channels.answer(&all), SubscriberCounts(vec![(b"n*".to_vec(), 1)]));
    }

    #[test]
    fn what_shards_answer_is_added_up_by_name() {
        let mut counts = SubscriberCounts(vec![(b"a".to_vec(), 1), (b"b".to_vec(), 2)]);
        counts.add(SubscriberCounts(vec![(b"b".to_vec(), 3), (b"c".to_vec(), 4)]));
        assert_eq!(SubscriberCounts::decode(&counts.encode()), Some(counts.clone()));
        let mut out = Vec::new();
        SubscriberCounts::total(&counts.encode(), &mut out).unwrap();
        SubscriberCounts::number(&counts.encode(), &mut out).unwrap();
        assert_eq!(out, b":10\r\n:3\r\n");
    }

    #[test]
    fn only_names_that_can_begin_like_an_event_channel_may_bring_events() {
        let may_bring = |sort, name: &str| {
            let mut subscriptions = Subscriptions::default();
            ["News", "news"]
                .iter()
                .for_each(|other| subscriptions.change(Sort::Channel, other.as_bytes(), true));
            subscriptions.change(sort, name.as_bytes(), true);
            subscriptions.may_bring_events()
        };
        for pattern in ["*", "*:set", "__k?y*", "[_]_key*", "\\__key*", "__keyspace@0__:k"] {
            assert!(may_bring(Sort::Pattern, pattern), "{pattern}");
        }
        for pattern in ["", "news*", "__k", "__redis__:*"] {
            assert!(!may_bring(Sort::Pattern, pattern), "{pattern}");
        }
        assert!(may_bring(Sort::Channel, "__keyevent@0__:set") && !may_bring(Sort::Channel, "*"));
        assert!(!may_bring(Sort::Shard, "__keyevent@0__:set"));
    }

    proptest! {
        #[test]
        fn broadcasts_travel_and_nothing_else_is_one(bytes: Vec<u8>, strings: Vec<Vec<u8>>) {
            let _ = (Broadcast::decode(&bytes), SubscriberCounts::decode(&bytes));
            let mut all = vec![Broadcast::Counts { sort: Sort::Shard, names: strings.clone() }];
            all.push(Broadcast::Names { sort: Sort::Pattern, pattern: strings.first().cloned() });
            all.push(Broadcast::Publish { sort: Sort::Channel, channel: bytes.clone(), message: bytes });
            for broadcast in all {
                prop_assert_eq!(Broadcast::decode(&broadcast.encode()), Some(broadcast));
            }
        }
    }
}
