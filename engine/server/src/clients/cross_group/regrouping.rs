//! What a new table of groups means for the clients of a shard.
//!
//! A leader gives back every request that was planned for an earlier range of its group, so a connection gets back a suffix of
//! what it has sent there. Those requests wait in its [backlog](super::order) until the table has come, and are planned anew.
//! The connection takes no further command before they are answered.

use std::collections::VecDeque;

use net::ranges::Ranges;
use net::steps::ACROSS;
use node::directory::Contact;
use raft::GroupId;
use redis::ClusterView;
use redis::cross_group::{Anew, plan_anew, script_for};
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::transactions::Item;
use node::request::{Kind, Outcome, Purpose, Ticket};
use node::shard::front::Host;

/// A group that has returned is sent the scripts that it still lacks this often, with this many reviews in between.
const LOAD_ATTEMPTS: u32 = 5;
const LOAD_REVIEWS: u32 = 20;

/// The same request, planned for a group.
fn planned(item: Item, group: GroupId, ranges: &Ranges) -> Item {
    let Item { to, kind, deadline, bytes, watched, company, refusal, .. } = item;
    let group = if refusal.is_some() { ACROSS } else { group };
    let new = Item::new(to, (group, kind), deadline, bytes);
    let is_apart = company == crate::transactions::Company::Connection;
    Item {
        version: ranges.version(group),
        watched,
        refusal,
        company: if is_apart { new.company.min(company) } else { new.company },
        ..new
    }
}

/// Whether a request has an EVALSHA.
fn names_script(request: &[u8]) -> bool {
    let mut has_one = false;
    if let Some(command) = redis::Command::unwrapped(request) {
        command.for_each_call(|call| has_one |= call.is_named("evalsha") || call.is_named("evalsha_ro"));
    }
    has_one && !runtime::mutant!("scripts.name_replanned")
}

impl Clients {
    /// Puts the shard's table in force, if it is a new one.
    pub(crate) fn follow_table(&mut self, host: &Host<'_>) {
        let table = host.table();
        if table.version > self.connections.table.version {
            self.has_groups = true;
            for order in [&self.connections.table, table].into_iter().flat_map(|table| &table.order) {
                self.shared.script_texts().keep_stored(order.from);
            }
            self.note_refounded(table);
            (self.connections.table, self.view.ranges) = (table.clone(), table.ranges.unshared());
            self.connections.iter_mut().for_each(|client| client.outdate());
            self.cross_group.follow_ranges(&self.view.ranges);
            self.blocking.follow_table(&mut self.connections);
        }
        self.cross_group.drive_order(host, self.view.level());
    }

    /// Finds the groups that are down, and gives those that have returned the scripts that were loaded meanwhile.
    pub(crate) fn follow_quorums(&mut self) {
        let is_placed = self.connections.table.placing.is_placed();
        let down = Vec::from_iter(
            self.view
                .ranges
                .all()
                .take_while(|_| is_placed)
                .filter(|group| self.directory.is_down(self.connections.now, *group)),
        );
        self.cross_group.returning.extend(
            down.iter().filter(|_| self.shard == 0).map(|group| (*group, LOAD_ATTEMPTS * LOAD_REVIEWS)),
        );
        for (group, left) in &mut self.cross_group.returning {
            if self.view.leader(*group).is_some_and(|leader| leader.current)
                && std::mem::replace(left, *left - 1).is_multiple_of(LOAD_REVIEWS)
            {
                for load in redis::missed_loads(*group, &self.shared.script_texts()) {
                    self.connections.tell_group(SocketId::NONE, *group, Kind::Decide, load);
                }
            }
        }
        self.cross_group.returning.retain(|group, left| *left > 0 && self.view.ranges.of(*group).is_some());
        // A node that has only just found its cluster cannot tell.
        self.cross_group.order.down =
            if self.directory.contact() == Contact::Steady { down } else { Vec::new() };
    }

    /// Plans the outdated requests in a ready backlog anew. False: none is left.
    pub(crate) fn replan(&mut self, socket: SocketId) -> bool {
        let Some(mut backlog) = self.cross_group.order.take_unchecked(socket) else { return true };
        let (ranges, mut done) = (self.view.ranges(), VecDeque::new());
        while let Some(mut item) = backlog.pop_front() {
            if !item.is_outdated(&ranges) {
                done.push_back(item);
                continue;
            }
            runtime::mark!("range.planned_anew");
            let (to, mut answer) = (item.to, None);
            match self.plan_item(&mut item, &ranges) {
                Anew::To(group) => done.push_back(planned(item, group, &ranges)),
                Anew::Changed(group, bytes) => {
                    done.push_back(planned(Item { bytes, ..item }, group, &ranges))
                }
                Anew::Everywhere if self.restart_gather(to, ranges.groups().into()) => {
                    [&mut backlog, &mut done]
                        .into_iter()
                        .for_each(|items| items.retain(|other| !other.to.is_with(to)));
                    done.extend((0..).zip(ranges.all()).map(|(part, group)| {
                        let copy = Item::new(
                            Ticket { purpose: Purpose::Part(part), ..to },
                            (group, item.kind),
                            item.deadline,
                            item.bytes.clone(),
                        );
                        planned(copy, group, &ranges)
                    }));
                }
                Anew::Parts(parts) => {
                    for (part, (group, bytes)) in self.divide_reply(to, parts.len()).into_iter().zip(parts) {
                        done.push_back(planned(
                            Item::new(
                                Ticket { purpose: Purpose::Part(part), ..to },
                                (group, item.kind),
                                item.deadline,
                                bytes,
                            ),
                            group,
                            &ranges,
                        ));
                    }
                }
                Anew::Answer(bytes) => answer = Some((Outcome::Done, bytes)),
                Anew::Everywhere | Anew::Step => answer = Some((Outcome::Outdated, &[][..])),
            }
            if let Some((outcome, bytes)) = answer {
                self.on_answer(to, outcome, bytes.into());
            }
        }
        self.cross_group.order.put_checked(socket, done)
    }

    fn plan_item(&mut self, item: &mut Item, ranges: &Ranges) -> Anew {
        let client = self.connections.find(item.to.socket).map(|index| &mut self.connections[index]);
        match (
            plan_anew(&item.bytes, &item.watched, ranges),
            client.and_then(|client| client.suspended.as_mut()),
        ) {
            // A stage stays in its group. If the keys have left that, a transaction carries the whole request.
            (Anew::Step, Some((reply, Suspension::Staging(staging)))) if *reply == item.to.reply => {
                let whole = plan_anew(staging.request(), &item.watched, ranges);
                if whole == Anew::To(item.group) {
                    return whole;
                }
                let bytes = staging.skip().to_vec();
                item.kind = Kind::Decide;
                if let Anew::Answer(_) = whole { whole } else { Anew::Changed(ACROSS, bytes) }
            }
            // As a node of a Redis Cluster a shard answers such commands for its own groups, which are not known here.
            (Anew::Everywhere, _) if !self.view.is_proxy() => Anew::Step,
            (Anew::To(ACROSS) | Anew::Changed(ACROSS, _), _)
                if !self.view.is_proxy() && item.to.purpose == Purpose::Part(0) =>
            {
                Anew::Step
            }
            // The new group may lack the script. A MULTI becomes a transaction, which has the texts of its node.
            (Anew::To(group), _)
                if group != item.group && self.view.spans_groups() && names_script(&item.bytes) =>
            {
                script_for(group, &item.bytes, &mut self.shared.script_texts())
                    .map_or(Anew::To(ACROSS), |bytes| Anew::Changed(group, bytes))
            }
            (anew, _) => anew,
        }
    }

    /// Has the reply of a command for all groups begin anew with this many parts. False: its connection is gone.
    fn restart_gather(&mut self, to: Ticket, parts: usize) -> bool {
        let client = self.connections.find(to.socket).map(|index| &mut self.connections[index]);
        client
            .and_then(|client| client.replies.with_gather(to.reply, |gather| gather.restart(parts)))
            .is_some()
    }

    /// Has an OK wait for `count` parts in place of one, and returns their numbers. There are none if its connection is gone.
    fn divide_reply(&mut self, to: Ticket, count: usize) -> Vec<u32> {
        let Some(index) = self.connections.find(to.socket) else { return Vec::new() };
        let own = if let Purpose::Part(own) = to.purpose { Some(own) } else { None };
        let replies = &mut self.connections[index].replies;
        if own.is_none() {
            replies.begin_gather(to.reply, redis::Gather::ok(1));
        }
        let added = replies.with_gather(to.reply, |gather| gather.add_parts(count - 1)).unwrap_or_default();
        std::iter::once(own.unwrap_or(0)).chain(added.flat_map(u32::try_from)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_script_stays_with_transactions_when_its_keys_move_into_one_group() {
        let (ranges, to) =
            (Ranges::from(redis::SlotMap::new(1)), Ticket::new(SocketId::NONE, 0, Purpose::Part(0)));
        let new = || Item::new(to, (ACROSS, Kind::Decide), raft::Time(0), Vec::new());
        let mut killed = new();
        killed.refuse(redis::KILLED);
        let planned = [new(), killed].map(|item| planned(item, GroupId(1), &ranges));
        assert_eq!(
            planned.map(|item| (item.group, item.refusal.is_some())),
            [(GroupId(1), false), (ACROSS, true)]
        );
    }
}
