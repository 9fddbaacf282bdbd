//! What a connection has told about itself.

use crate::exec::broadcast::{Broadcast, Sort};
use crate::exec::users::User;
use crate::exec::waiting::Blocked;
use crate::front::channels::{Change, Subscriptions};
use crate::front::setup::Setup;
use crate::front::table::Row;
use crate::front::tracking::Tracking;
use crate::front::transaction::{Transaction, Watch};
use net::resp::Proto;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Whether a connection has logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Login {
    /// It must log in first.
    Missing,
    /// No password was set when it connected.
    NotNeeded,
    /// It has logged in.
    Given,
}

/// The state of one client connection that commands read and change.
#[derive(Clone, Debug)]
pub struct Session {
    /// Its number: unique in the process, never 0.
    pub id: u64,
    /// Whether it may ask for anything.
    pub login: Login,
    /// Its user.
    pub(crate) user: Arc<User>,
    /// It came to the Sentinel port. Its login stays missing.
    pub is_sentinel: bool,
    /// Set by MONITOR.
    pub is_monitor: bool,
    /// Whether it waits in a blocking command or a pause. Its shard says so for CLIENT LIST.
    pub is_blocked: bool,
    /// For how long it has neither sent nor awaited anything. Its shard says so for CLIENT LIST.
    pub idle_seconds: u64,
    /// Set by CLIENT CAPA, for the filters of CLIENT LIST.
    pub(crate) follows_redirects: bool,
    /// Set by SENTINEL MASTERS, which tells something about its library.
    pub(crate) has_listed_masters: bool,
    /// The command that was planned last, if it exists, and whether it was admitted.
    pub planned: Option<(&'static Row, bool)>,
    /// The protocol it speaks.
    pub proto: Proto,
    /// The name it gave itself; empty for none.
    pub name: Vec<u8>,
    /// Set by READONLY. Nothing depends on it yet: reads are linearizable.
    pub readonly: bool,
    /// Set by ASKING, for the one command that follows.
    pub asking: bool,
    /// The database that it has chosen.
    pub db: u8,
    /// Between MULTI and its end.
    pub(crate) transaction: Option<Transaction>,
    /// The watch that the next EXEC depends on.
    pub(crate) watch: Option<Watch>,
    /// Which keys it caches.
    pub tracking: Option<Box<Tracking>>,
    /// What it has subscribed to.
    pub(crate) subscriptions: Subscriptions,
    /// CLIENT REPLY OFF: it gets no replies.
    pub(crate) is_silent: bool,
    /// CLIENT REPLY SKIP: the commands, the current one included, that get no reply.
    pub(crate) skipped_replies: u8,
    /// What its library says it is.
    pub lib_name: Vec<u8>,
    /// The library's version.
    pub lib_version: Vec<u8>,
    /// Where it comes from.
    pub address: SocketAddr,
    /// Where it arrived.
    pub local_address: SocketAddr,
    /// The wall clock when it was accepted.
    pub since: Duration,
    /// The command that runs, such as `client|info`.
    pub last_command: &'static str,
    /// The broadcast that must precede the reply to the command planned last. Its shard takes it.
    pub broadcast: Option<Box<Broadcast>>,
    /// Seeds what RANDOMKEY picks.
    pub(crate) random: u64,
}

impl Session {
    /// A connection just accepted, at the wall-clock time `now`.
    pub fn new(id: u64, address: SocketAddr, local_address: SocketAddr, now: Duration) -> Self {
        Self {
            id,
            login: Login::NotNeeded,
            user: Arc::clone(User::first()),
            is_sentinel: false,
            is_monitor: false,
            is_blocked: false,
            idle_seconds: 0,
            follows_redirects: false,
            has_listed_masters: false,
            planned: None,
            proto: Proto::Resp2,
            name: Vec::new(),
            readonly: false,
            asking: false,
            db: 0,
            transaction: None,
            watch: None,
            tracking: None,
            subscriptions: Subscriptions::default(),
            is_silent: false,
            skipped_replies: 0,
            lib_name: Vec::new(),
            lib_version: Vec::new(),
            address,
            local_address,
            since: now,
            last_command: "",
            broadcast: None,
            random: id ^ u64::from(now.subsec_nanos()) << 32,
        }
    }

    /// Gives it the user `default`, for which it may have to log in.
    pub fn begin(&mut self, setup: &Setup) {
        if self.is_sentinel {
            return self.login = Login::Missing;
        }
        self.user = Arc::clone(setup.default_user());
        self.login = if setup.needs_login() { Login::Missing } else { Login::NotNeeded };
    }

    /// Whether it must log in before it may send commands.
    pub(crate) fn lacks_login(&self, setup: &Setup) -> bool {
        self.login == Login::Missing && !self.is_sentinel && setup.needs_login()
    }

    /// Whether its user [may add a node](User::may_add_nodes).
    pub fn may_add_nodes(&self) -> bool {
        self.user.may_add_nodes()
    }

    /// Whether it has given a password that `setup` may no longer accept.
    pub fn may_lose_login(&self, setup: &Setup) -> bool {
        self.login == Login::Given
            && setup.user(&self.user.name).is_none_or(|user| !user.keeps_logins_of(&self.user))
    }

    /// Adopts its user's new rights. False: it must end, as the user is gone or may not keep its
    /// subscriptions.
    pub fn follow(&mut self, setup: &Setup) -> bool {
        if self.is_sentinel {
            return true;
        }
        let Some(user) = setup.user(&self.user.name).filter(|user| user.since == self.user.since) else {
            return false;
        };
        if *user == self.user {
            return true;
        }
        self.user = Arc::clone(user);
        let may_listen = |sort| self.subscriptions.names(sort).iter().all(|name| user.may_listen(sort, name));
        [Sort::Channel, Sort::Pattern, Sort::Shard].into_iter().all(may_listen)
            && (!self.is_monitor || user.permits(&[b"monitor"]))
    }

    /// The error for its blocked command, if its user has lost the right to that.
    pub fn denial_of(&self, blocked: &Blocked) -> Option<&'static [u8]> {
        blocked.denial(&self.user)
    }

    /// RESET: as the connection was when accepted, but for what its library is.
    pub(crate) fn reset(&mut self) {
        self.proto = Proto::Resp2;
        self.name.clear();
        self.is_monitor = false;
        self.has_listed_masters = false;
        self.readonly = false;
        self.asking = false;
        self.db = 0;
        (self.transaction, self.watch, self.tracking) = (None, None, None);
        (self.is_silent, self.skipped_replies) = (false, 0);
        self.subscriptions.end();
    }

    /// Notes a command that has taken the [fast path](crate::FastPath).
    #[inline]
    #[doc(hidden)]
    pub fn note_planned(&mut self, row: &'static Row) {
        (self.last_command, self.planned, self.asking) = (row.full_name, Some((row, true)), false);
    }

    /// Hands out the changes that its last command made to its subscriptions.
    pub fn take_subscription_changes(&mut self) -> Vec<Change> {
        self.subscriptions.take_changes()
    }

    /// The connection is gone: ends its subscriptions.
    pub fn end(&mut self) -> Vec<Change> {
        self.subscriptions.end();
        self.subscriptions.take_changes()
    }

    /// Whether the client wants a reply to the command that was planned last.
    pub fn wants_reply(&mut self) -> bool {
        let is_skipped = self.skipped_replies > 0;
        self.skipped_replies = self.skipped_replies.saturating_sub(1);
        !self.is_silent && !is_skipped
    }

    /// The letters of CLIENT LIST.
    pub(crate) fn flags(&self) -> String {
        let letters = [
            (self.is_monitor, 'O'),
            (self.transaction.is_some(), 'x'),
            (self.is_blocked, 'b'),
            (!self.subscriptions.is_empty(), 'P'),
            (self.tracking.is_some(), 't'),
            (self.readonly, 'r'),
        ];
        let flags: String = letters.into_iter().filter(|(is, _)| *is).map(|(_, letter)| letter).collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }

    /// Whether it has a subscription.
    pub fn is_subscriber(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Whether it has a subscription that may get keyspace events.
    pub fn hears_events(&self) -> bool {
        !self.is_sentinel && self.subscriptions.may_bring_events()
    }

    /// Whether it gets messages in the place of replies.
    #[inline]
    pub(crate) fn only_listens(&self) -> bool {
        self.proto == Proto::Resp2 && !self.subscriptions.is_empty()
    }

    /// A number that no other connection has, and no other call.
    pub(crate) fn next_token(&mut self) -> u64 {
        self.next_random() ^ self.id.rotate_left(40) | 1
    }

    /// A number that differs from call to call.
    pub(crate) fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        self.random
    }
}
