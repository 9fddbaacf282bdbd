//! Dismisses the clients that wait for the notices of a group with a [`Lapse`], or for messages from beyond a
//! partition. Their commands would still be answered, so they could not tell that from a quiet cluster.

use std::collections::{BTreeMap, BTreeSet};

use raft::GroupId;

use crate::clients::Clients;
use crate::clients::connection::Connection;
use node::directory::{Contact, Lapse, Side};

/// The lack of a majority counts after this many reviews, as the lack of all quorums does.
const OUTNUMBERED_AFTER: u32 = 30;

/// Scripts and transactions in a minority publish nothing after this many. The other side dismisses its
/// subscribers later, so those that connect again miss no message.
const PUBLISHING_ENDS_AFTER: u32 = 10;

/// What this node did not hear at the last review.
#[derive(Default)]
pub(super) struct Gaps {
    lapses: BTreeMap<GroupId, Lapse>,
    /// The number of reviews in a row without a majority.
    outnumbered: u32,
}

/// Whether a client waits for messages that other nodes publish. The Sentinel port has none.
fn hears_messages(client: &Connection) -> bool {
    client.hears_nodes() && !client.session.is_sentinel
}

impl Clients {
    /// Dismisses the listeners that the lapses concern:
    ///
    /// | who | when |
    /// |---|---|
    /// | a listener to all keys, and a client that is blocked in such a group | while a lapse lasts |
    /// | a client that tracks the keys it reads | when a lapse begins; later its catch-ups fail |
    /// | a subscriber | when a group loses its quorum, whose scripts may have published beyond a partition |
    pub(super) fn follow_lapses(&mut self) {
        let mut lapses = self.directory.lapses();
        // Without a quorum of group 0 no keys move. With one, the node would not learn of their new groups.
        lapses.retain(|group, lapse| (*group, *lapse) != (GroupId(0), Lapse::NoQuorum));
        let before = std::mem::replace(&mut self.messaging.gaps.lapses, lapses);
        let lapses = &self.messaging.gaps.lapses;
        if lapses.is_empty() {
            return;
        }
        let new = lapses.iter().filter(|(group, lapse)| before.get(*group) != Some(*lapse));
        let new: BTreeSet<Lapse> = new.map(|(_, lapse)| *lapse).collect();
        let is_silent = |group: GroupId| lapses.contains_key(&group) || lapses.contains_key(&GroupId(0));
        let (waiters, has_events) = (self.blocking.queued_in(is_silent), self.may_have_events());
        self.dismiss_listeners(|client| {
            client.session.tracking.as_ref().is_some_and(|it| !new.is_empty() || !it.prefixes.is_empty())
                || has_events && client.session.hears_events()
                || new.contains(&Lapse::NoQuorum) && hears_messages(client)
                || client.waiter().is_some_and(|number| waiters.contains(&number))
        });
    }

    /// Dismisses the subscribers of a node in a minority. A side with all groups dismisses them once:
    /// a majority may have confirmed messages before it found itself alone.
    pub(super) fn follow_side(&mut self) {
        let (side, gaps) = (self.directory.side(), &mut self.messaging.gaps);
        let is_outnumbered = side != Side::Majority
            && self.connections.service.contact != Contact::Unformed
            && !runtime::mutant!("messages.minority_serves");
        gaps.outnumbered = if is_outnumbered { gaps.outnumbered.saturating_add(1) } else { 0 };
        let is_in_minority = side == Side::Minority && gaps.outnumbered >= OUTNUMBERED_AFTER;
        if self.shard == 0 {
            self.shared.audience.lock().is_in_minority =
                side == Side::Minority && gaps.outnumbered >= PUBLISHING_ENDS_AFTER;
        }
        if is_in_minority || gaps.outnumbered == OUTNUMBERED_AFTER {
            self.dismiss(hears_messages);
        }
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
