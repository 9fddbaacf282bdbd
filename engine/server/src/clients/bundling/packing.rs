//! Packs requests into a bundle, and takes its answer or the bundle itself apart again.

use node::app::bundle::{Bundle, SCRIPT_WEIGHT};
use node::request::{Kind, ReplyTo, Request, RequestHead, Ticket};
use redis::pack::Pack;
use redis::pieces::{self, Joining};
use redis::{Command, key_slot};
use snapshot::PARTITIONS;

use crate::kv::partitions::partition_of;
use crate::kv::round;

/// A bundle takes no further connection from this number of pieces on, or from this size.
const FULL_PIECES: usize = 1024;
const FULL_BYTES: usize = 256 << 10;

const NO_ROOM: &[u8] = b"-ERR too many long replies are under way: repeat this read, with no write behind it in its pipeline\r\n";

/// A request in a bundle.
struct Member {
    ticket: Ticket,
    kind: Kind,
    joining: Joining,
    pieces: usize,
}

/// The requests in a bundle, in the order in which they were made.
#[derive(Default)]
struct Contents {
    members: Vec<Member>,
    /// The partition of each of their pieces.
    partitions: Vec<usize>,
    /// A pack of the commands that were cut.
    uncut: Vec<u8>,
    has_scripts: bool,
}

/// A bundle that is being filled.
#[derive(Default)]
pub(super) struct Packer {
    /// The head of its first request.
    head: Option<RequestHead>,
    contents: Contents,
    sections: Vec<Vec<u8>>,
    bytes: usize,
    /// Its writes that answer a stored value.
    pub(super) values: usize,
}

/// A bundle that waits for its answer.
pub(super) struct Packed {
    pub(super) request: Request,
    contents: Contents,
}

pub(super) fn partition_of_script(request: &Command<'_>) -> Option<usize> {
    pieces::script_partition(request, |key| partition_of(key_slot(key)))
}

impl Packer {
    /// Adds a client's request whose command can be cut, or is a script of one partition.
    #[inline]
    pub(super) fn add(&mut self, head: &RequestHead, command: &Command<'_>) {
        if self.head.is_none() {
            self.head = Some(*head);
            self.sections.resize_with(PARTITIONS, Vec::new);
        }
        let Contents { members, partitions, uncut, has_scripts } = &mut self.contents;
        let before = partitions.len();
        let mut put = |piece: &Command<'_>, partition: usize| {
            self.bytes += pieces::put(&mut self.sections[partition], piece);
            partitions.push(partition);
        };
        let joining = if head.kind == Kind::Decide {
            *has_scripts = true;
            partition_of_script(command).map(|partition| put(command, partition)).and(Some(Joining::Whole))
        } else {
            pieces::cut(command, |piece, key| put(piece, partition_of(key_slot(key))))
        };
        let (joining, ticket) = joining.zip(head.reply_to.ticket()).expect("the request was checked");
        if joining != Joining::Whole {
            pieces::put(uncut, command);
        }
        members.push(Member { ticket, kind: head.kind, joining, pieces: partitions.len() - before });
    }

    pub(super) fn is_full(&self) -> bool {
        let weight = if self.contents.has_scripts { SCRIPT_WEIGHT } else { 1 };
        weight * self.contents.partitions.len() >= FULL_PIECES || self.bytes >= FULL_BYTES
    }

    /// Ends the bundle as a read, with the head of its first request.
    pub(super) fn finish(&mut self) -> Option<Packed> {
        let request = Request {
            head: self.head.take()?,
            bytes: Bundle::encode(self.contents.partitions.len(), &self.sections),
        };
        for section in &mut self.sections {
            section.clear();
            section.shrink_to(FULL_BYTES / 16);
        }
        self.bytes = 0;
        self.values = 0;
        let next = Contents {
            members: Vec::with_capacity(self.contents.members.len()),
            partitions: Vec::with_capacity(self.contents.partitions.len()),
            ..Contents::default()
        };
        Some(Packed { request, contents: std::mem::replace(&mut self.contents, next) })
    }
}

impl Packed {
    pub(super) fn tickets(&self) -> impl ExactSizeIterator<Item = Ticket> {
        self.contents.members.iter().map(|member| member.ticket)
    }

    /// Brings one item for each piece from the bundle's order into that of the requests. `None`: their number is wrong.
    fn in_order<'a>(&self, items: impl Iterator<Item = &'a [u8]>) -> Option<Vec<&'a [u8]>> {
        let (partitions, mut next) = (&self.contents.partitions, [0; PARTITIONS]);
        let mut sorted = Vec::with_capacity(partitions.len());
        sorted.extend(items);
        partitions.iter().for_each(|partition| next[*partition] += 1);
        next.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
        let take = |partition: &usize| {
            next[*partition] += 1;
            sorted[next[*partition] - 1]
        };
        (sorted.len() == partitions.len()).then(|| partitions.iter().map(take).collect())
    }

    /// Gives each request its reply, and returns the reads that must be repeated for lack of room. `None`: the answer is malformed.
    pub(super) fn unpack(&self, answer: &[u8], mut take: impl FnMut(Ticket, &[u8])) -> Option<Vec<Request>> {
        let (replies, members) = (self.in_order(round::replies(answer))?, &self.contents.members);
        let (mut joined, mut next, mut repeated) = (Vec::new(), 0, Vec::new());
        for (place, Member { ticket, kind, joining, pieces }) in members.iter().enumerate() {
            let own = &replies[next..][..*pieces];
            next += pieces;
            match joining {
                _ if repeated.last() >= Some(&place) => {}
                // The later reads of its connection must not show an earlier state, and it must see no later write.
                _ if own.iter().any(|reply| reply.is_empty()) => {
                    let rest = (place..members.len())
                        .take_while(|later| members[*later].ticket.socket == ticket.socket);
                    if *kind == Kind::Write {
                        // A transaction has taken effect, so only its reads get the error.
                        joined.clear();
                        joining.join(
                            &Vec::from_iter(
                                own.iter().map(|reply| if reply.is_empty() { NO_ROOM } else { *reply }),
                            ),
                            &mut joined,
                        );
                        take(*ticket, &joined)
                    } else if rest.clone().all(|later| members[later].kind == Kind::Read) {
                        repeated.extend(rest)
                    } else {
                        take(*ticket, NO_ROOM)
                    }
                }
                Joining::Whole => take(*ticket, own[0]),
                _ => {
                    joined.clear();
                    joining.join(own, &mut joined);
                    take(*ticket, &joined);
                }
            }
        }
        let singles = if repeated.is_empty() { Vec::new() } else { self.singles() };
        Some(
            singles
                .into_iter()
                .enumerate()
                .filter(|(place, _)| repeated.binary_search(place).is_ok())
                .map(|(_, single)| single)
                .collect(),
        )
    }

    /// The script at a place in the bundle's order of pieces.
    pub(super) fn script_at(&self, place: u32) -> Option<Ticket> {
        let Contents { members, partitions, .. } = &self.contents;
        let owners = members.iter().flat_map(|member| std::iter::repeat_n(member, member.pieces));
        let mut pieces = Vec::from_iter(partitions.iter().zip(owners));
        pieces.sort_by_key(|(partition, _)| **partition);
        let (_, member) = pieces.get(place as usize)?;
        (member.kind == Kind::Decide).then_some(member.ticket)
    }

    pub(super) fn connections(&self) -> u16 {
        self.contents
            .members
            .chunk_by(|one, next| one.ticket.socket == next.ticket.socket)
            .count()
            .try_into()
            .unwrap_or(u16::MAX)
    }

    pub(super) fn has_scripts(&self) -> bool {
        self.contents.has_scripts
    }

    pub(super) fn only_reads(&self) -> bool {
        self.contents.members.iter().all(|member| member.kind == Kind::Read)
    }

    /// Its requests as they were made.
    pub(super) fn singles(&self) -> Vec<Request> {
        let all = Bundle::decode(&self.request.bytes)
            .into_iter()
            .flat_map(|bundle| round::pieces(bundle, &(0..PARTITIONS)));
        let (all, mut uncut, mut next) = (
            self.in_order(all.map(|(_, piece)| piece)).expect("it was packed here"),
            Pack(&self.contents.uncut),
            0,
        );
        let single = |&Member { ticket, kind, joining, pieces }: &Member| {
            let bytes =
                if joining == Joining::Whole { all[next] } else { uncut.next().expect("it was kept") };
            next += pieces;
            Request {
                head: RequestHead { kind, reply_to: ReplyTo::Client(ticket), ..self.request.head },
                bytes: bytes.to_vec(),
            }
        };
        self.contents.members.iter().map(single).collect()
    }
}
