//! Dismisses the clients that wait for the notices of a group with a [`Lapse`]. Their commands would still be
//! answered, so they could not tell the silence from a group in which nothing happens.

use std::collections::BTreeSet;

use raft::GroupId;

use crate::clients::Clients;
use crate::clients::connection::Connection;
use node::directory::Lapse;

impl Clients {
    /// Dismisses the tracking clients, the subscribers of keyspace events, and the blocked clients of such
    /// groups.
    pub(super) fn follow_lapses(&mut self) {
        let lapses = self.directory.lapses();
        let before = std::mem::replace(&mut self.messaging.lapses, lapses);
        // A group without a quorum costs the listeners their connections once. Their next ones serve the
        // other groups, and cache no key of this one.
        let is_new = |group: &GroupId| *group != GroupId(0) && before.get(group) != Some(&Lapse::NoQuorum);
        let silent = self.messaging.lapses.iter();
        let silent = silent.filter(|(group, lapse)| **lapse != Lapse::NoQuorum || is_new(group));
        let silent: BTreeSet<GroupId> = silent.map(|(group, _)| *group).collect();
        if silent.is_empty() {
            return;
        }
        // Without the entries of group 0 the node would not learn that keys have moved to a new group.
        let is_silent = |group: GroupId| silent.contains(&group) || silent.contains(&GroupId(0));
        let (waiters, has_events) = (self.blocking.queued_in(is_silent), self.may_have_events());
        self.dismiss_listeners(|client| {
            client.session.tracking.is_some()
                || has_events && client.session.hears_events()
                || client.waiter().is_some_and(|number| waiters.contains(&number))
        });
    }

    /// Dismisses the selected clients. Their caches are emptied first, because a client that redirects its
    /// invalidations may read only the connection that gets them.
    pub(super) fn dismiss_listeners(&mut self, is_selected: impl Fn(&Connection) -> bool) {
        let redirects = |client: &&Connection| {
            let has_redirect = client.session.tracking.as_ref().is_some_and(|it| it.redirect.is_some());
            has_redirect && !client.is_dismissed() && is_selected(client)
        };
        for id in Vec::from_iter(self.connections.iter().filter(redirects).map(|client| client.session.id)) {
            self.caches.invalidate(&mut self.connections, &self.view, id, None);
        }
        self.dismiss(is_selected);
    }
}
