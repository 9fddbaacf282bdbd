//! From answers to replies. No reply is dropped or replaced for its size: a long one keeps the buffer that it came in,
//! and `speculative.rs` and `reply_room.rs` bound how many there can be.

use std::borrow::Cow;
use std::ops::Range;

use redis::activity::CommandLog;
use redis::{Carrying, ClusterView, LongReply};

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::errors;
use node::metrics::ShardMetrics;
use node::request::{Form, Outcome, Purpose, Ticket};
use node::shard::answers::{LONG_ANSWER_BYTES, SPECULATIVE_BYTES_MAX};
use redis::to_proto;

/// An answer of such a size reserves as much for the other open requests of its connection, up to the end of this range. A buffer
/// that grew with each would copy all earlier replies again.
const RESERVING_BYTES: Range<usize> = 16 << 10..512 << 10;

/// The keyspace hits and misses of a turn. The metrics get them at its end, since other threads share those.
#[derive(Default)]
pub(crate) struct KeyspaceHits {
    found: u64,
    missed: u64,
}

impl KeyspaceHits {
    fn add(&mut self, (found, missed): (u64, u64)) {
        (self.found, self.missed) = (self.found + found, self.missed + missed);
    }

    /// Counts the answer to a GET or an MGET.
    #[inline]
    fn add_answer(&mut self, answer: &[u8]) {
        self.add(match answer {
            [b'*', ..] => redis::Gather::lookups_in(answer),
            b"$-1\r\n" => (0, 1),
            _ => (1, 0),
        });
    }

    pub(crate) fn publish(&mut self, metrics: &ShardMetrics) {
        let KeyspaceHits { found, missed } = std::mem::take(self);
        metrics.count_lookups(found, missed);
    }
}

impl Clients {
    /// The fast path of [`Clients::on_answer`], for a whole reply that is short and no error. False: it has done nothing.
    #[inline]
    pub(crate) fn on_short_answer(&mut self, to: Ticket, bytes: &[u8]) -> bool {
        let Purpose::Whole(form) = to.purpose else { return false };
        let logged_from = self.view.setup().settings.large_reply_bytes.cast_unsigned();
        let is_short = bytes.len() < RESERVING_BYTES.start && (bytes.len() as u64) < logged_from;
        if !is_short || bytes.starts_with(b"-") || Carrying::is_one(bytes) {
            return false;
        }
        let Some(client) = self.connections.touch_socket(to.socket).filter(|it| it.suspended.is_none())
        else {
            return false;
        };
        if form == Form::Lookup {
            self.keyspace_hits.add_answer(bytes);
        }
        client.on_answer(bytes.len());
        let proto = client.session.proto;
        client.fill(to.reply, |out| to_proto(bytes, proto, out));
        true
    }

    /// Turns the answer to a request into a reply, or into one part of it.
    pub(crate) fn on_answer(&mut self, to: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        let Ticket { socket, reply, mut purpose, .. } = to;
        match purpose {
            Purpose::Part(_) | Purpose::Whole(_) | Purpose::Speculative(_) => {}
            Purpose::Bundle(_) => return self.on_bundle_answer(reply, outcome, &bytes),
            Purpose::Messages => return self.on_messages_sent(socket, reply),
            Purpose::Replicas => return self.on_replicas_answer(to, outcome, &bytes),
            Purpose::Departure(group) => return self.blocking.on_departure(group),
            Purpose::CatchUp(group) => return self.on_catch_up_answer((group, reply), outcome, &bytes),
            Purpose::Step { .. } | Purpose::Resume | Purpose::Dropped => return,
            Purpose::Command(_) | Purpose::Query => unreachable!("this front serves no remote programs"),
        }
        if bytes.len() > SPECULATIVE_BYTES_MAX {
            self.connections.reply_room.on_answer(bytes.len());
        }
        if Carrying::is_one(&bytes) {
            return self.on_carrying_answer(to, &bytes);
        }
        let Some(index) = self.connections.find(socket) else { return };
        let error = errors::for_outcome(outcome);
        match self.connections[index].suspended.as_ref().filter(|(of, _)| *of == reply) {
            Some((_, Suspension::Staging(_))) => {
                let Some(outcome) = self.connections.on_stage_answer(index, outcome, &bytes) else { return };
                return self.on_answer(to, outcome, bytes);
            }
            Some(_) => return self.on_step_answer(index, outcome, error.unwrap_or(&bytes)),
            None => {}
        }
        let bytes = error.map_or(bytes, Cow::Borrowed);
        self.connections.touch(index);
        let client = &mut self.connections[index];
        if let Purpose::Speculative(form) = purpose {
            // A leader of release 0.2.0 sends the long answer, or says that it has dropped it.
            let is_too_long =
                matches!(outcome, Outcome::TooLong | Outcome::Unknown) || bytes.len() > SPECULATIVE_BYTES_MAX;
            if !client.on_speculative_answer(reply, is_too_long) {
                return;
            }
            purpose = Purpose::Whole(form);
        }
        client.on_answer(bytes.len());
        if bytes.starts_with(b"-")
            && matches!(purpose, Purpose::Part(0) | Purpose::Whole(_))
            && client.replies.is_open(reply)
        {
            if purpose != Purpose::Part(0) && self.withhold_refusal(index, reply, &bytes) {
                return;
            }
            self.connections.record_error(index, reply, &bytes);
        }
        if bytes.len() as u64 >= self.view.setup().settings.large_reply_bytes.cast_unsigned() {
            self.record_large(index, reply, CommandLog::LargeReply, bytes.len());
        }
        if purpose == Purpose::Whole(Form::Lookup) && outcome == Outcome::Done {
            self.keyspace_hits.add_answer(&bytes);
        }
        if let Purpose::Part(part) = purpose {
            return self.on_part(index, reply, part, bytes.into_owned());
        }
        let client = &mut self.connections[index];
        let proto = client.session.proto;
        if bytes.len() < LONG_ANSWER_BYTES {
            let open = client.replies.len();
            client.fill(reply, |out| {
                if RESERVING_BYTES.contains(&bytes.len()) && out.is_empty() {
                    out.reserve((open * bytes.len()).min(RESERVING_BYTES.end));
                }
                to_proto(&bytes, proto, out)
            });
        } else {
            client.fill_long(reply, LongReply::new(bytes.into_owned(), proto));
        }
    }

    /// Adds one part to a gathered reply, and fills the reply with its last part.
    fn on_part(&mut self, index: usize, reply: u64, part: u32, mut bytes: Vec<u8>) {
        let service = self.connections.service;
        let client = &mut self.connections[index];
        if bytes == errors::UNCONFIRMED {
            return client
                .replies
                .take_gather(reply)
                .into_iter()
                .for_each(|_| client.withhold_error(reply, errors::UNCONFIRMED));
        }
        let bytes_max = self.reply_limits.gathered_bytes;
        let is_whole = client.replies.with_gather(reply, |gather| {
            if gather.is_scattered_read() && gather.bytes() + bytes.len() > bytes_max {
                bytes = errors::too_long_gathered(bytes_max);
            }
            gather.add_owned(part as usize, bytes)
        });
        let Some(gather) = is_whole.filter(|is| *is).and_then(|_| client.replies.take_gather(reply)) else {
            return;
        };
        let proto = client.session.proto;
        self.keyspace_hits.add(gather.lookups());
        if gather.bytes() >= LONG_ANSWER_BYTES {
            let bytes = gather.bytes();
            client.fill_long(reply, gather.into_long(proto));
            self.connections.reply_room.on_answer(bytes);
        } else if service.withholds_from(client) {
            let mut whole = Vec::new();
            gather.finish(proto, &mut whole);
            if !self.withhold_refusal(index, reply, &whole) {
                self.connections[index].fill(reply, |out| out.append(&mut whole));
            }
        } else {
            client.fill(reply, |out| gather.finish(proto, out));
        }
    }

    /// Withholds a reply if it is a refusal that the client is not to see, and returns whether it has.
    #[cold]
    fn withhold_refusal(&mut self, index: usize, reply: u64, bytes: &[u8]) -> bool {
        let is_withheld =
            errors::is_refusal(bytes) && self.connections.service.withholds_from(&self.connections[index]);
        if is_withheld {
            self.connections[index].withhold(reply);
        }
        is_withheld
    }
}
