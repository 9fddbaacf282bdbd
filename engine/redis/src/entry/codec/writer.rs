//! Writes the fields of encoded commands.

use super::op;
use crate::entry::command::{Batch, Call, Command, List, ListIter};
use crate::entry::stage::{Splice, Stage, StageAction};
use crate::entry::wait::{Home, Wait, WaiterAction};

/// Where an encoder writes: a buffer, or a count of bytes, so that one function gives both.
pub(super) trait Write {
    fn put(&mut self, bytes: &[u8]);

    #[inline]
    fn length(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.put(&[value.to_le_bytes()[0] | 0x80]);
            value >>= 7;
        }
        self.put(&[value.to_le_bytes()[0]]);
    }

    #[inline(always)] // the loop over one or two strings then goes
    fn strings(&mut self, strings: &[&[u8]]) {
        for string in strings {
            self.length(string.len());
            self.put(string);
        }
    }

    #[inline(always)] // a call would keep the writer in memory
    fn op_strings(&mut self, op: u8, strings: &[&[u8]]) {
        self.put(&[op]);
        self.strings(strings);
    }

    #[inline]
    fn op_number(&mut self, op: u8, number: u64) {
        self.put(&[op]);
        self.put(&number.to_le_bytes());
    }

    fn op_list(&mut self, op: u8, list: &List<'_>) {
        self.put(&[op]);
        self.list(list);
    }

    #[inline(always)] // a call would keep the writer in memory
    fn list(&mut self, list: &List<'_>) {
        self.length(list.len());
        match list.iter() {
            ListIter::Slice(items) => self.strings(items.as_slice()),
            items => items.for_each(|item| self.strings(&[item])),
        }
    }

    fn batch(&mut self, batch: &Batch<'_>) {
        self.put(&batch.time_ms.to_le_bytes());
        self.length(batch.len);
        self.put(batch.bytes);
    }

    fn limited(&mut self, reply_bytes: usize, is_muted: bool, command: &Command<'_>)
    where
        Self: Sized,
    {
        self.put(&[op::LIMITED, is_muted.into()]);
        self.put(&(reply_bytes as u64).to_le_bytes());
        command.write(self);
    }

    fn wait(&mut self, Wait { time_ms, waiter, epoch, step, shares_keys }: &Wait<'_>) {
        let Home { node, shard, start } = waiter.home;
        self.put(&[op::WAIT]);
        for number in [*time_ms, node, shard.into(), start, waiter.number, *epoch] {
            self.put(&number.to_le_bytes());
        }
        match step {
            WaiterAction::Attempt(ticket, call) => {
                self.put(&[if *shares_keys { 3 } else { 0 }]);
                self.put(&ticket.to_le_bytes());
                self.call(call);
            }
            WaiterAction::Leave => self.put(&[1]),
            WaiterAction::Fence => self.put(&[2]),
        }
    }

    fn stage(&mut self, stage: &Stage<'_>) {
        self.op_number(op::STAGE, stage.time_ms);
        self.put(&stage.id.to_le_bytes());
        match stage.action {
            StageAction::Open => self.put(&[0]),
            StageAction::Add(offset, piece) => {
                self.op_number(1, offset as u64);
                self.strings(&[piece]);
            }
            StageAction::Apply(splice) => self.op_strings(2, &[splice]),
            StageAction::Close => self.put(&[3]),
        }
    }

    /// A call that is a command of its own.
    #[inline(always)] // a call would keep the writer in memory
    fn timed_call(&mut self, call: &Call<'_>) {
        self.op_number(if call.writes { op::CALL } else { op::ASK }, call.time_ms);
        self.call(call);
    }

    #[inline(always)] // a call would keep the writer in memory
    fn call(&mut self, call: &Call<'_>) {
        let [low, high] = call.number.to_le_bytes();
        self.put(&[call.db, low, high]);
        self.list(&call.args);
    }
}

pub(super) struct Length(pub(super) usize);

impl Write for Length {
    fn put(&mut self, bytes: &[u8]) {
        self.0 = self.0.wrapping_add(bytes.len());
    }

    #[inline]
    fn length(&mut self, value: usize) {
        self.0 = self.0.wrapping_add(if value < 0x80 { 1 } else { value.ilog2() as usize / 7 + 1 });
    }
}

pub(super) struct Rest<'o>(pub(super) &'o mut [u8]);

impl Write for Rest<'_> {
    #[inline(always)] // a single byte then needs no call
    fn put(&mut self, bytes: &[u8]) {
        let (here, rest) = std::mem::take(&mut self.0).split_at_mut(bytes.len());
        here.copy_from_slice(bytes);
        self.0 = rest;
    }
}

impl Write for Splice<'_> {
    fn put(&mut self, bytes: &[u8]) {
        self.push(bytes);
    }
}

impl Write for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}
