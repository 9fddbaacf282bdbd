//! Translates between a [`Body`] and the frames of feature levels 1 to 3.
//!
//! Those have kinds of messages in numbers and prefixes. Fields that an earlier release lacks stand in its padding, which it writes as
//! zero and does not read. Notes follow the last reply in the tail, where no older release looks.

use raft::{ENTRY_ALIGN, GroupId, Message};
use rkyv::util::AlignedVec;
use rkyv::{Archive, Archived, Deserialize, Serialize, rancor};

use super::{
    Beat, Body, Call, CallKind, Forwarder, IN_MEMORY, Lane, Note, Reply, Routing, Topic, entries_bytes, read,
};

/// The most that a question grows by its prefix.
pub(crate) const QUESTION_GROWTH: usize = ENTRY_ALIGN;

/// The bytes of a question begin with this, and then its topic's place in [`TOPICS`], counted from 1.
const QUESTION_VERSION: u8 = 1;
const TOPICS: [Topic; 10] = [
    Topic::Clock,
    Topic::Front,
    Topic::LongWork,
    Topic::Handover,
    Topic::Report,
    Topic::Bulletins,
    Topic::Poll,
    Topic::Portion,
    Topic::Files,
    Topic::BackupGoesOn,
];

/// The kinds of calls.
const WRITE: u8 = 0;
const READ: u8 = 1;
const CONTROL: u8 = 2;
const QUESTION: u8 = 3;
const DECIDE: u8 = 4;

/// Set in the sequence number of a speculative read. Older leaders repeat it in their replies.
const SPECULATIVE: u64 = 1 << 63;
/// The outcome of a piece that others follow.
const PIECE: u8 = 0x80;
/// The outcome of a last reply that answers nothing, and has its sender's wall time as its sequence number.
const TIME: u8 = 0x81;
/// The bit of a term's tag that marks the request of a guest.
const GUEST: u32 = 1 << 31;
/// The lane of steps, and the bit of an ordered one.
const STEP: u16 = 0x7fff;
const ORDERED: u16 = 0x8000;

#[derive(Archive, Serialize)]
struct OlderBody {
    messages: Vec<Message>,
    calls: Vec<OlderCall>,
    replies: Vec<OlderReply>,
    beat: Option<Beat>,
}

#[derive(Archive, Serialize, Deserialize)]
struct OlderCall {
    group: GroupId,
    term_tag: u32,
    sequence: u64,
    kind: u8,
    awaited: u16,
    time_left_us: u32,
    bytes: u32,
    lane: u16,
    version: u16,
}

#[derive(Archive, Serialize, Deserialize)]
struct OlderReply {
    sequence: u64,
    outcome: u8,
    bytes: u32,
}

const _: () = assert!(size_of::<Archived<Beat>>() == 16, "older frames share this type: add a note instead");

/// Appends the older archive of `body` to `out`. It rewrites `requests`, the part of the tail behind the entries.
pub(crate) fn write(body: &Body, out: Vec<u8>, requests: &mut Vec<u8>) -> Vec<u8> {
    let (mut calls, mut written, mut at) =
        (Vec::with_capacity(body.calls.len()), Vec::with_capacity(requests.len()), 0);
    for &Call { sequence, group, time_left_us, bytes, routing, version, kind } in &body.calls {
        let (term_tag, awaited, lane) = numbers_of(routing);
        let start = written.len();
        let (kind, sequence) = match kind {
            CallKind::Write => (WRITE, sequence),
            CallKind::Read => (READ, sequence),
            CallKind::SpeculativeRead => (READ, sequence | SPECULATIVE),
            CallKind::Control => (CONTROL, sequence),
            CallKind::Decide => (DECIDE, sequence),
            CallKind::Question(topic) => {
                let (number, _) = (1..)
                    .zip(TOPICS)
                    .find(|(_, known)| *known == topic)
                    .expect("a newer topic waits for its level");
                written.extend([QUESTION_VERSION, number]);
                (QUESTION, sequence)
            }
        };
        written.extend_from_slice(&requests[at..][..bytes as usize]);
        at += (bytes as usize).next_multiple_of(ENTRY_ALIGN);
        let bytes = u32::try_from(written.len() - start).expect("it fits a frame");
        written.resize(written.len().next_multiple_of(ENTRY_ALIGN), 0);
        calls.push(OlderCall {
            group,
            term_tag,
            sequence,
            kind,
            awaited,
            time_left_us,
            bytes,
            lane,
            version,
        });
    }
    requests.splice(..at, written);
    if !body.notes.is_empty() {
        requests.extend(
            rkyv::api::high::to_bytes_in::<_, rancor::Error>(&body.notes, Vec::new()).expect(IN_MEMORY),
        );
    }
    let reply = |&Reply { sequence, bytes, outcome }: &Reply| OlderReply {
        sequence,
        outcome: outcome.unwrap_or(PIECE),
        bytes,
    };
    let time = body.unix_ms.map(|sequence| OlderReply { sequence, outcome: TIME, bytes: 0 });
    let replies = body.replies.iter().map(reply).chain(time).collect();
    let older = OlderBody { messages: body.messages.clone(), calls, replies, beat: body.beat };
    rkyv::api::high::to_bytes_in::<_, rancor::Error>(&older, out).expect(IN_MEMORY)
}

/// An older frame in the form of a present one.
pub(crate) struct Translated<'f> {
    pub(crate) body: AlignedVec,
    tail: &'f [u8],
    /// The tail without the prefixes of its questions, if it has any.
    rewritten: Option<AlignedVec>,
}

impl<'f> Translated<'f> {
    /// Translates a frame whose checksum has been verified. `None`: it is malformed.
    pub(crate) fn of(body: &[u8], tail: &'f [u8]) -> Option<Translated<'f>> {
        let older = rkyv::api::low::access::<ArchivedOlderBody, rancor::Failure>(body).ok()?;
        let mut body = Body { messages: read(&older.messages), beat: read(&older.beat), ..Body::default() };
        let (entries, mut rest) =
            tail.split_at_checked(body.messages.iter().map(|message| entries_bytes(message) as usize).sum())?;
        let mut rewritten = older.calls.iter().any(|call| call.kind == QUESTION).then(|| aligned(entries));
        body.calls.reserve(older.calls.len());
        for call in older.calls.iter().map(read::<OlderCall>) {
            let padded = rest.split_off(..(call.bytes as usize).next_multiple_of(ENTRY_ALIGN))?;
            let (call, bytes) = call.translate(&padded[..call.bytes as usize])?;
            body.calls.push(call);
            if let Some(tail) = &mut rewritten {
                tail.extend_from_slice(bytes);
                tail.resize(tail.len().next_multiple_of(ENTRY_ALIGN), 0);
            }
        }
        rewritten.iter_mut().for_each(|tail| tail.extend_from_slice(rest));
        body.replies.reserve(older.replies.len());
        for OlderReply { sequence, outcome, bytes } in older.replies.iter().map(read) {
            rest = rest.get(bytes as usize..)?;
            match outcome {
                TIME => body.unix_ms = Some(sequence),
                _ => body.replies.push(Reply {
                    sequence: sequence & !SPECULATIVE,
                    bytes,
                    outcome: (outcome != PIECE).then_some(outcome),
                }),
            }
        }
        if !rest.is_empty() {
            body.notes =
                read(rkyv::api::low::access::<Archived<Vec<Note>>, rancor::Failure>(&aligned(rest)).ok()?);
        }
        Some(Translated { body: aligned(&body.encode(Vec::new())), tail, rewritten })
    }

    pub(crate) fn tail(&self) -> &[u8] {
        self.rewritten.as_deref().unwrap_or(self.tail)
    }
}

/// A routing as the fields `term_tag`, `awaited` and `lane`.
fn numbers_of(Routing { term_tag, awaited, lane, forwarder, .. }: Routing) -> (u32, u16, u16) {
    let lane = match lane {
        Lane::Node => 0,
        Lane::Connection(name) => name,
        Lane::Ordered(name) => name | ORDERED,
        Lane::Step => STEP,
    };
    (term_tag | if forwarder == Forwarder::Guest { GUEST } else { 0 }, awaited, lane)
}

impl OlderCall {
    /// The call, and its bytes without a prefix.
    fn translate<'b>(&self, request: &'b [u8]) -> Option<(Call, &'b [u8])> {
        let &OlderCall { group, term_tag, sequence, kind, awaited, time_left_us, lane, version, .. } = self;
        let (kind, request) = match (kind, request) {
            (WRITE, _) => (CallKind::Write, request),
            (READ, _) if sequence >= SPECULATIVE => (CallKind::SpeculativeRead, request),
            (READ, _) => (CallKind::Read, request),
            (CONTROL, _) => (CallKind::Control, request),
            (DECIDE, _) => (CallKind::Decide, request),
            (QUESTION, [QUESTION_VERSION, number @ 1..=u8::MAX, rest @ ..]) => {
                (CallKind::Question(*TOPICS.get(usize::from(*number) - 1)?), rest)
            }
            _ => return None,
        };
        let (sequence, bytes) = (sequence & !SPECULATIVE, u32::try_from(request.len()).ok()?);
        let lane = match lane {
            0 => Lane::Node,
            STEP => Lane::Step,
            ORDERED.. => Lane::Ordered(lane - ORDERED),
            _ => Lane::Connection(lane),
        };
        let forwarder = if term_tag & GUEST == 0 { Forwarder::Replica } else { Forwarder::Guest };
        let routing = Routing { term_tag: term_tag & !GUEST, awaited, lane, forwarder, ..Routing::default() };
        Some((Call { sequence, group, time_left_us, bytes, routing, version, kind }, request))
    }
}

fn aligned(bytes: &[u8]) -> AlignedVec {
    let mut aligned = AlignedVec::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    aligned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_message_comes_through_an_older_frame() {
        let plain =
            [CallKind::Write, CallKind::Read, CallKind::SpeculativeRead, CallKind::Control, CallKind::Decide];
        for (kinds, length) in [(5, 3), (15, 0), (15, 14), (15, 15), (15, 16)] {
            let mut body = Body {
                notes: vec![Note::BackupClients(vec![None, Some((1, 2))])],
                unix_ms: Some(9),
                ..Body::default()
            };
            let mut tail = Vec::new();
            for (number, kind) in (1..=kinds).zip(plain.into_iter().chain(TOPICS.map(CallKind::Question))) {
                body.calls.push(Call {
                    sequence: number.into(),
                    kind,
                    bytes: length,
                    routing: Routing {
                        term_tag: 9,
                        lane: Lane::Ordered(4),
                        forwarder: Forwarder::Guest,
                        ..Routing::default()
                    },
                    version: 5,
                    ..Call::default()
                });
                tail.extend(
                    (0..length.next_multiple_of(16)).map(|at| if at < length { number } else { 0_u8 }),
                );
            }
            body.replies = [None, Some(3)].map(|outcome| Reply { sequence: 7, bytes: 3, outcome }).into();
            tail.extend(b"onetwo");
            let mut older_tail = tail.clone();
            let older = aligned(&write(&body, Vec::new(), &mut older_tail));
            let frame = Translated::of(&older, &older_tail).unwrap();
            assert_eq!(read::<Body>(Body::access(&frame.body).unwrap()), body);
            assert!(frame.tail().starts_with(&tail));
            assert!((0..tail.len()).all(|cut| Translated::of(&older, &older_tail[..cut]).is_none()));
        }
    }
}
