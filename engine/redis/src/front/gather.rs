//! Joins the replies of a scattered request's parts into one reply.

use std::collections::VecDeque;
use std::ops::Range;

use super::channels::SubscriberCounts;
use crate::base::proto::{self, LongReply, Span};
use net::resp::{Proto, reply};

/// Which arguments go to a group.
pub(crate) type Picked = smallvec::SmallVec<u32, 4>;

/// What stands in the reply of EXEC: what this node answered, or (`None`) the next answer of the group.
pub(crate) type Answered = Vec<Option<Vec<u8>>>;

/// Errors that promise that nothing was applied.
const NOT_APPLIED: [&[u8]; 3] = [b"-CLUSTERDOWN ", b"-NOSPACE ", b"-TRYAGAIN "];

/// The error for a command of which one part was not applied, and another was or may be.
const PARTLY: &[u8] =
    b"-TIMEOUT outcome unknown: one part of the command was not applied, another was or may be\r\n";

/// Collects the replies of a scattered request's parts, in any order. If a part fails, the whole reply is its
/// error (the first one's, in the order of parts), unless that says that nothing was applied while other parts of a command
/// that may write have taken effect, or may have.
#[derive(Debug)]
pub struct Gather {
    merge: Merge,
    replies: Vec<Option<Vec<u8>>>,
    missing: usize,
    bytes: usize,
}

#[derive(Debug)]
enum Merge {
    /// Integers are added up.
    Sum,
    /// Every part says OK.
    Ok,
    /// Arrays whose elements go where the arguments stood that each part got.
    Values(Vec<Picked>),
    /// Arrays end to end.
    Concat,
    /// One of the keys, each by the chance that its part's count gives it.
    RandomKey(u64),
    /// One of the keys.
    AnyKey(u64),
    /// Texts end to end.
    Lines,
    /// The texts in the answer to a broadcast, end to end.
    Listed,
    /// The common reply of all parts. Of arrays of 0 and 1, an element is 1 where it is 1 in all.
    Alike,
    /// Such arrays, which are also 1 where this node knows the script.
    Exists(Vec<bool>),
    /// How many connections were ended: one, or it was not there.
    Killed,
    /// WAIT: the least number of other nodes that have a write. The number stands for leaders that report
    /// none.
    Replicas(Vec<u8>, u16, fn(&[u8], u16) -> u16),
    /// The reply of the only part.
    Only,
    /// What the node directory or a leader answers, in words.
    Words(Worded),
    /// The answers of a transaction, with those that its group gave.
    Transaction(Answered),
}

/// Puts an answer that is no RESP into words; `None`: it is none.
pub type Worded = fn(&[u8], &mut Vec<u8>) -> Option<()>;

impl Gather {
    fn new(merge: Merge, parts: usize) -> Self {
        Self { merge, replies: vec![None; parts], missing: parts, bytes: 0 }
    }

    pub(crate) fn sum(parts: usize) -> Self {
        Self::new(Merge::Sum, parts)
    }

    /// OK, once all parts have said so.
    pub fn ok(parts: usize) -> Self {
        Self::new(Merge::Ok, parts)
    }

    pub(crate) fn values(picked: Vec<Picked>) -> Self {
        let parts = picked.len();
        Self::new(Merge::Values(picked), parts)
    }

    pub(crate) fn concat(parts: usize) -> Self {
        Self::new(Merge::Concat, parts)
    }

    pub(crate) fn random_key(parts: usize, seed: u64) -> Self {
        Self::new(Merge::RandomKey(seed), parts)
    }

    pub(crate) fn lines(parts: usize) -> Self {
        Self::new(Merge::Lines, parts)
    }

    pub(crate) fn listed() -> Self {
        Self::new(Merge::Listed, 1)
    }

    /// What all parts answer alike; of truth values what is true of all.
    pub(crate) fn alike(parts: usize) -> Self {
        Self::new(Merge::Alike, parts)
    }

    /// SCRIPT EXISTS, with the scripts whose texts this node has.
    pub(crate) fn exists(parts: usize, known: Vec<bool>) -> Self {
        Self::new(Merge::Exists(known), parts)
    }

    pub(crate) fn killed(parts: usize) -> Self {
        Self::new(Merge::Killed, parts)
    }

    /// WAIT: `told` reads each leader's answer. At least `known` other nodes have all that a leader
    /// acknowledged.
    pub fn replicas(parts: usize, known: u16, told: fn(&[u8], u16) -> u16) -> Self {
        Self::replicas_behind(Vec::new(), parts, known, told)
    }

    /// Counts replicas as WAIT does, for a reply that begins with `before`.
    pub fn replicas_behind(before: Vec<u8>, parts: usize, known: u16, told: fn(&[u8], u16) -> u16) -> Self {
        Self::new(Merge::Replicas(before, known, told), parts)
    }

    /// One of the keys that parts answer, any of them.
    pub(crate) fn any_key(parts: usize, seed: u64) -> Self {
        Self::new(Merge::AnyKey(seed), parts)
    }

    /// EXEC, with a group's answer or without.
    pub(crate) fn transaction(answered: Answered, parts: usize) -> Self {
        Self::new(Merge::Transaction(answered), parts)
    }

    /// The reply of the only part.
    pub(crate) fn only() -> Self {
        Self::new(Merge::Only, 1)
    }

    /// An answer that is no RESP, in words.
    pub fn words(worded: Worded) -> Self {
        Self::new(Merge::Words(worded), 1)
    }

    /// Begins anew with another number of parts, one for each group.
    pub fn restart(&mut self, parts: usize) {
        (self.replies, self.missing, self.bytes) = (vec![None; parts], parts, 0);
    }

    /// Awaits further parts, and returns their numbers.
    pub fn add_parts(&mut self, count: usize) -> std::ops::Range<usize> {
        let first = self.replies.len();
        self.replies.resize(first + count, None);
        self.missing += count;
        first..first + count
    }

    /// How many parts have not answered yet.
    pub fn missing(&self) -> usize {
        self.missing
    }

    /// About how many bytes the collected replies take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the RESP2 reply of part number `part`: its place in the plan. Answers whether all parts are there. A
    /// second reply of a part, and one of a part that does not exist, changes nothing.
    pub fn add(&mut self, part: usize, reply: &[u8]) -> bool {
        self.add_owned(part, reply.to_vec())
    }

    /// Like [`Gather::add`], without a copy.
    pub fn add_owned(&mut self, part: usize, reply: Vec<u8>) -> bool {
        if let Some(slot @ None) = self.replies.get_mut(part) {
            self.bytes += reply.len();
            *slot = Some(reply);
            self.missing -= 1;
        }
        self.missing == 0
    }

    /// How many keys the parts of an MGET found, and how many not; of other commands none.
    pub fn lookups(&self) -> (u64, u64) {
        let parts = self.replies.iter().flatten().filter(|_| matches!(self.merge, Merge::Values(_)));
        parts
            .map(|reply| Gather::lookups_in(reply))
            .fold((0, 0), |all, part| (all.0 + part.0, all.1 + part.1))
    }

    /// The same for one reply to an MGET.
    pub fn lookups_in(reply: &[u8]) -> (u64, u64) {
        let (mut found, mut missed, mut body) = (0, 0, proto::array(reply).map_or(&[][..], |(_, body)| body));
        while let Some((element, rest)) = proto::split(body).filter(|_| !body.is_empty()) {
            let is_missing = u64::from(element == b"$-1\r\n");
            (found, missed, body) = (found + 1 - is_missing, missed + is_missing, rest);
        }
        (found, missed)
    }

    /// Writes the whole reply. Parts that never answered make it an error.
    pub fn finish(&self, proto: Proto, out: &mut Vec<u8>) {
        if let Merge::Replicas(ref before, known, told) = self.merge {
            let counts = self.replies.iter().flatten().map(|reply| told(reply, known));
            out.extend_from_slice(before);
            return reply::integer(out, counts.min().unwrap_or(known).into());
        }
        let error = self.replies.iter().flatten().find(|reply| reply.first() == Some(&b'-'));
        if let Some(error) = error {
            let is_refusal = |reply: &[u8]| NOT_APPLIED.iter().any(|word| reply.starts_with(word));
            let may_write = matches!(self.merge, Merge::Sum | Merge::Ok | Merge::Alike);
            let all = self.replies.iter().flatten().all(|reply| is_refusal(reply));
            let is_partly = may_write && is_refusal(error) && !all;
            return out.extend_from_slice(if is_partly { PARTLY } else { error });
        }
        let start = out.len();
        if self.merge(proto, out).is_none() {
            out.truncate(start);
            reply::error(out, format_args!("ERR a part of the request was not answered as it should be"));
        }
    }

    /// Whether it joins the values or keys of several groups. Such a command has changed nothing.
    pub fn is_scattered_read(&self) -> bool {
        matches!(self.merge, Merge::Concat | Merge::Values(_)) && self.replies.len() > 1
    }

    /// The reply that [`Gather::finish`] writes, in the parts' own buffers where they can stay as they are.
    pub fn into_long(mut self, proto: Proto) -> LongReply {
        let is_unchanged = match &self.merge {
            Merge::Only => true,
            Merge::Values(picked) => picked.len() == 1,
            Merge::Transaction(answered) => answered.iter().all(Option::is_none),
            _ => false,
        };
        if let (true, [Some(only)]) = (is_unchanged, &mut self.replies[..]) {
            return LongReply::new(std::mem::take(only), proto);
        }
        let mut own = Vec::new();
        if let Some(spans) = self.spans(&mut own) {
            let buffers = self.replies.into_iter().flatten().chain([own]).collect();
            return LongReply::of_spans(spans, buffers, proto);
        }
        let mut whole = Vec::new();
        self.finish(proto, &mut whole);
        LongReply::converted(whole, proto)
    }

    /// The spans of a reply that joins arrays. The bytes that this node adds go to `own`, the buffer behind the parts.
    fn spans(&self, own: &mut Vec<u8>) -> Option<VecDeque<Span>> {
        let replies: Vec<&[u8]> = self.replies.iter().map(Option::as_deref).collect::<Option<_>>()?;
        let arrays: Vec<_> = replies.iter().map(|reply| proto::array(reply)).collect::<Option<_>>()?;
        let len = match &self.merge {
            Merge::Transaction(answered) => answered.len(),
            _ => arrays.iter().map(|(len, _)| len).sum(),
        };
        reply::array_header(own, len);
        let mut spans = VecDeque::from([(replies.len(), 0..own.len())]);
        match &self.merge {
            Merge::Concat => {
                let bodies = replies.iter().zip(arrays).map(|(reply, (_, body))| between(reply, body, &[]));
                spans.extend(bodies.enumerate());
            }
            Merge::Values(picked) => spans.extend(values(&replies, picked)?),
            Merge::Transaction(answered) => {
                let mut rest = arrays.first()?.1;
                for answer in answered {
                    let (start, before) = (own.len(), rest);
                    spans.push_back(if let Some(answer) = answer {
                        own.extend_from_slice(answer);
                        (replies.len(), start..own.len())
                    } else {
                        rest = proto::split_whole(rest)?.1;
                        (0, between(replies[0], before, rest))
                    });
                }
            }
            _ => return None,
        }
        spans.retain(|(_, span)| !span.is_empty());
        Some(spans)
    }

    fn merge(&self, proto: Proto, out: &mut Vec<u8>) -> Option<()> {
        let replies: Vec<&[u8]> = self.replies.iter().map(Option::as_deref).collect::<Option<_>>()?;
        match &self.merge {
            Merge::Sum => {
                let sum =
                    replies.iter().try_fold(0_i64, |sum, reply| sum.checked_add(proto::integer(reply)?))?;
                reply::integer(out, sum);
            }
            Merge::Ok => {
                if replies.iter().any(|reply| *reply != b"+OK\r\n") {
                    return None;
                }
                reply::ok(out);
            }
            Merge::Values(picked) => {
                let values = values(&replies, picked)?;
                reply::array_header(out, values.len());
                values.for_each(|(part, value)| proto::to_proto(&replies[part][value], proto, out));
            }
            Merge::Concat => {
                let arrays: Vec<(usize, &[u8])> =
                    replies.iter().map(|reply| proto::array(reply)).collect::<Option<_>>()?;
                reply::array_header(out, arrays.iter().map(|(len, _)| len).sum());
                arrays.iter().for_each(|(_, body)| out.extend_from_slice(body));
            }
            Merge::Lines => {
                let texts: Vec<&[u8]> =
                    replies.iter().map(|reply| proto::bulk(reply)).collect::<Option<_>>()?;
                reply::verbatim(out, *b"txt", &texts.concat(), proto);
            }
            Merge::Listed => {
                reply::verbatim(out, *b"txt", &SubscriberCounts::lines(replies.first()?)?, proto)
            }
            Merge::Alike => {
                // Where they differ they differ in their digits, and 0 comes before 1.
                let least = |at: usize| replies.iter().filter_map(|reply| reply.get(at)).min();
                out.extend((0..replies.first()?.len()).filter_map(least));
            }
            Merge::Exists(known) => exists(&replies, known, out)?,
            Merge::Killed => match replies.iter().any(|reply| *reply != b":0\r\n") {
                true => reply::ok(out),
                false => reply::error(out, format_args!("ERR No such client")),
            },
            Merge::Replicas(..) => return None, // see above
            Merge::Transaction(answered) => {
                return transaction(answered, replies.first().copied(), proto, out);
            }
            Merge::Only => proto::to_proto(replies.first()?, proto, out),
            Merge::Words(worded) => {
                let mut answer = Vec::new();
                worded(replies.first()?, &mut answer)?;
                proto::to_proto(&answer, proto, out);
            }
            Merge::AnyKey(seed) => {
                let keys: Vec<&&[u8]> = replies.iter().filter(|reply| **reply != b"$-1\r\n").collect();
                match fastrand::Rng::with_seed(*seed).choice(&keys) {
                    Some(key) => out.extend_from_slice(key),
                    None => reply::null(out, proto),
                }
            }
            Merge::RandomKey(seed) => match random_key(&replies, *seed)? {
                Some(key) => out.extend_from_slice(key),
                None => reply::null(out, proto),
            },
        }
        Some(())
    }
}

fn exists(replies: &[&[u8]], known: &[bool], out: &mut Vec<u8>) -> Option<()> {
    const YES: &[u8] = b":1\r\n";
    let bodies: Vec<&[u8]> =
        replies.iter().map(|reply| Some(proto::array(reply)?.1)).collect::<Option<_>>()?;
    reply::array_header(out, known.len());
    for (at, is_known) in known.iter().enumerate() {
        let is_stored = bodies.iter().all(|body| body.chunks(YES.len()).nth(at) == Some(YES));
        reply::integer(out, i64::from(*is_known || is_stored && !bodies.is_empty()));
    }
    Some(())
}

fn transaction(answered: &Answered, reply: Option<&[u8]>, proto: Proto, out: &mut Vec<u8>) -> Option<()> {
    if reply == Some(b"*-1\r\n") {
        reply::null_array(out, proto); // a key that was watched has changed
        return Some(());
    }
    let mut rest = match reply {
        Some(reply) => proto::array(reply)?.1,
        None => &[],
    };
    reply::array_header(out, answered.len());
    for answer in answered {
        match answer {
            Some(answer) => out.extend_from_slice(answer),
            None => {
                let (whole, behind) = proto::split_whole(rest)?;
                proto::to_proto(whole, proto, out);
                rest = behind;
            }
        }
    }
    Some(())
}

/// The elements of the parts' arrays, in the order of the arguments that they answer.
fn values(replies: &[&[u8]], picked: &[Picked]) -> Option<impl ExactSizeIterator<Item = Span> + use<>> {
    let mut elements: Vec<(u32, Span)> = Vec::with_capacity(picked.iter().map(Picked::len).sum());
    for (part, (reply, picked)) in replies.iter().zip(picked).enumerate() {
        let (len, mut body) = proto::array(reply)?;
        if len != picked.len() {
            return None;
        }
        for &at in picked {
            let rest = proto::split(body)?.1;
            elements.push((at, (part, between(reply, body, rest))));
            body = rest;
        }
    }
    elements.sort_unstable_by_key(|(at, _)| *at);
    Some(elements.into_iter().map(|(_, span)| span))
}

/// The place in `whole` between two of its suffixes.
fn between(whole: &[u8], longer: &[u8], shorter: &[u8]) -> Range<usize> {
    whole.len() - longer.len()..whole.len() - shorter.len()
}

/// Picks one key fairly from parts that each answered their number of keys and one key.
fn random_key<'r>(replies: &[&'r [u8]], seed: u64) -> Option<Option<&'r [u8]>> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut total = 0_u64;
    let mut chosen = None;
    for reply in replies {
        let (len, body) = proto::array(reply)?;
        let (count, key) = proto::split(body)?;
        let count = u64::try_from(proto::integer(count)?).ok()?;
        if len != 2 || count == 0 {
            continue;
        }
        total = total.checked_add(count)?;
        if rng.u64(..total) < count {
            chosen = Some(key);
        }
    }
    Some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(mut gather: Gather, replies: &[&[u8]]) -> Vec<u8> {
        for (part, reply) in replies.iter().enumerate().rev() {
            assert_eq!(gather.add(part, reply), part == 0, "complete with the last one");
            assert_eq!(gather.missing(), part);
            gather.add(part, b"-ERR a second reply\r\n");
        }
        let mut out = Vec::new();
        gather.finish(Proto::Resp3, &mut out);
        out
    }

    #[test]
    fn a_transaction_has_the_answers_of_node_and_group_in_their_places() {
        let answered = vec![None, Some(b"+PONG\r\n".to_vec()), None, Some(b":1\r\n".to_vec())];
        let gather = Gather::new(Merge::Transaction(answered), 1);
        let whole = gathered(gather, &[b"*2\r\n*1\r\n$1\r\na\r\n$-1\r\n"]);
        assert_eq!(whole, b"*4\r\n*1\r\n$1\r\na\r\n+PONG\r\n_\r\n:1\r\n");
    }

    #[test]
    fn parts_become_one_reply() {
        assert_eq!(gathered(Gather::sum(3), &[b":1\r\n", b":0\r\n", b":41\r\n"]), b":42\r\n");
        assert_eq!(gathered(Gather::ok(2), &[b"+OK\r\n", b"+OK\r\n"]), b"+OK\r\n");
        let values = Gather::values(vec![[1, 4].into(), [2, 3].into()]);
        let parts: [&[u8]; 2] = [b"*2\r\n$1\r\na\r\n$-1\r\n", b"*2\r\n$2\r\n\r\n\r\n$0\r\n\r\n"];
        let mut counted = Gather::values(vec![[1, 4].into(), [2, 3].into()]);
        let _all = parts.iter().enumerate().filter(|(part, reply)| counted.add(*part, reply)).count();
        assert_eq!(counted.lookups(), (3, 1));
        assert_eq!(gathered(values, &parts), b"*4\r\n$1\r\na\r\n$2\r\n\r\n\r\n$0\r\n\r\n_\r\n");
        let parts: [&[u8]; 3] = [b"*1\r\n$1\r\na\r\n", b"*0\r\n", b"*2\r\n$1\r\nb\r\n$1\r\nc\r\n"];
        assert_eq!(gathered(Gather::concat(3), &parts), b"*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n");
    }

    #[test]
    fn a_long_reply_is_what_a_short_one_would_be() {
        let (two, one): (&[u8], &[u8]) = (b"*2\r\n$1\r\na\r\n$-1\r\n", b"*1\r\n$1\r\nb\r\n");
        let check = |gather: fn() -> Gather, replies: &[&[u8]]| {
            let (mut long, mut out) = (gather(), Vec::new());
            for (part, reply) in replies.iter().enumerate() {
                long.add(part, reply);
            }
            let mut long = long.into_long(Proto::Resp3);
            while !long.append_slice(&mut out, 3) {}
            assert_eq!((out, long.bytes()), (gathered(gather(), replies), 0));
        };
        check(Gather::only, &[two]);
        check(|| Gather::transaction(vec![None, Some(b":1\r\n".to_vec()), None], 1), &[two]);
        check(|| Gather::concat(3), &[one, b"*0\r\n", one]);
        check(|| Gather::concat(2), &[one, b"-ERR no\r\n"]);
        check(|| Gather::values(vec![[1, 2].into()]), &[two]);
        check(|| Gather::values(vec![[1, 3].into(), [2].into()]), &[two, one]);
        check(|| Gather::transaction([None, None].into_iter().collect(), 1), &[two]);
        check(|| Gather::transaction([Some(b"_\r\n".to_vec()), None].into_iter().collect(), 1), &[one]);
    }

    #[test]
    fn no_parts_at_all_make_an_empty_reply() {
        assert_eq!(gathered(Gather::sum(0), &[]), b":0\r\n");
        assert_eq!(gathered(Gather::ok(0), &[]), b"+OK\r\n");
        assert_eq!(gathered(Gather::concat(0), &[]), b"*0\r\n");
        assert_eq!(gathered(Gather::random_key(0, 1), &[]), b"_\r\n");
    }

    #[test]
    fn the_first_error_is_the_reply() {
        let parts: [&[u8]; 3] = [b":1\r\n", b"-TIMEOUT one\r\n", b"-ERR two\r\n"];
        assert_eq!(gathered(Gather::sum(3), &parts), b"-TIMEOUT one\r\n");
        let parts: [&[u8]; 2] = [b"-CLUSTERDOWN one\r\n", b"*0\r\n"];
        assert_eq!(gathered(Gather::concat(2), &parts), b"-CLUSTERDOWN one\r\n", "nothing to apply");
    }

    /// Seed 109837 of the node simulator: a DEL of two keys was refused for one and done for the other.
    #[test]
    fn a_partly_applied_command_does_not_say_that_nothing_was_applied() {
        for merge in [Gather::sum, Gather::ok] {
            for other in [&b":1\r\n"[..], b"+OK\r\n", b"-TIMEOUT perhaps\r\n"] {
                for refusal in [&b"-CLUSTERDOWN no\r\n"[..], b"-NOSPACE no\r\n"] {
                    assert_eq!(gathered(merge(2), &[refusal, other]), PARTLY);
                }
            }
            let refusals: [&[u8]; 2] = [b"-NOSPACE no\r\n", b"-CLUSTERDOWN no\r\n"];
            assert_eq!(gathered(merge(2), &refusals), refusals[0], "no part was");
        }
    }

    #[test]
    fn replies_of_the_wrong_shape_and_missing_ones_are_errors() {
        let wrong: [(Gather, &[u8]); 6] = [
            (Gather::sum(1), b"+OK\r\n"),
            (Gather::ok(1), b":1\r\n"),
            (Gather::values(vec![[1].into()]), b"*2\r\n:1\r\n:2\r\n"),
            (Gather::values(vec![[1, 2].into()]), b"*2\r\n:1\r\n"),
            (Gather::concat(1), b"$-1\r\n"),
            (Gather::random_key(1, 0), b"*2\r\n$1\r\na\r\n:1\r\n"),
        ];
        for (gather, reply) in wrong {
            assert!(gathered(gather, &[reply]).starts_with(b"-ERR a part"));
        }
        let mut out = Vec::new();
        Gather::sum(1).finish(Proto::Resp2, &mut out);
        assert!(out.starts_with(b"-ERR a part"));
    }

    #[test]
    fn a_length_that_no_answer_has_is_an_error() {
        let parts: [&[u8]; 2] = [b"*9223372036854775807\r\n", b"*9223372036854775807\r\n"];
        assert!(gathered(Gather::concat(2), &parts).starts_with(b"-ERR a part"));
        assert!(gathered(Gather::random_key(2, 0), &parts).starts_with(b"-ERR a part"));
        assert!(gathered(Gather::concat(1), &[b"*2\r\n$"]).starts_with(b"-ERR a part"));
    }

    #[test]
    fn random_keys_come_in_proportion_to_how_many_there_are() {
        let parts: [&[u8]; 3] = [b"*2\r\n:10\r\n$1\r\na\r\n", b"*1\r\n:0\r\n", b"*2\r\n:90\r\n$1\r\nb\r\n"];
        let a =
            (0..1000).filter(|&seed| gathered(Gather::random_key(3, seed), &parts) == b"$1\r\na\r\n").count();
        assert!((50..200).contains(&a), "{a} of 1000");
    }
}
