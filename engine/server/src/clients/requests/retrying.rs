//! The retries of a connection: requests that came back from their group without effect, and must be sent in another form.
//! They stay open in the connection's table meanwhile. The group's router retries all others unchanged.

use net::ranges::RangeVersion;
use net::steps::ACROSS;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::replies::SavedRead;
use crate::clients::cross_group::complete;
use crate::transactions::Item;
use node::request::Purpose;
use node::request::{Kind, Outcome, ReplyTo, Retried, Ticket};

impl Clients {
    /// Puts the request that an answer returns into its connection's backlog. False: the answer is final.
    #[cold]
    pub(crate) fn retry(&mut self, to: Ticket, reason: Outcome, answer: &[u8]) -> bool {
        let Some(Retried { group, kind, version, bytes }) = Retried::decode(answer) else { return false };
        let item = |group, bytes: &[u8]| {
            let to = Ticket { is_ordered: false, ..to };
            Item { version, ..Item::new(to, (group, kind), self.connections.deadline(), bytes.to_vec()) }
        };
        let mut item = match reason {
            Outcome::Spans if kind == Kind::Decide => item(ACROSS, self.staged(to).unwrap_or(bytes)),
            Outcome::Spans => item(group, bytes),
            Outcome::Outdated if kind != Kind::Control && version != RangeVersion::ANY => {
                Item { is_behind: true, ..item(group, bytes) }
            }
            _ => return false,
        };
        runtime::mark!("spans.taken_back", reason == Outcome::Spans);
        complete(&self.connections, &mut item);
        if !to.is_ordered {
            runtime::mark!("range.unordered_comes_back");
            self.has_groups = true;
            self.connections.find(to.socket).into_iter().for_each(|index| self.connections[index].outdate());
        }
        self.cross_group.order.retry(item, (reason == Outcome::Spans).then_some(group));
        true
    }

    /// The whole of a request that has travelled in pieces.
    fn staged(&self, to: Ticket) -> Option<&[u8]> {
        match &self.connections[self.connections.find(to.socket)?].suspended {
            Some((reply, Suspension::Staging(staging))) if *reply == to.reply => Some(staging.request()),
            _ => None,
        }
    }

    /// Sends speculative reads again as firm requests, as fast as the client reads their replies.
    pub(crate) fn retry_reads(&mut self, index: usize) {
        let socket = self.connections[index].socket;
        for SavedRead { reply, group, form, query } in
            self.connections[index].take_retries(self.reply_limits.firm_requests)
        {
            let reply_to = ReplyTo::Client(Ticket::new(socket, reply, Purpose::Whole(form)));
            self.connections.ask_group(group, Kind::Read, reply_to, query);
        }
    }
}
