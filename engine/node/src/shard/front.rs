//! The seam between a shard and its clients. The shard knows their sockets and requests, and not their protocol.
//!
//! A turn calls its [`Front`] in the order of the trait's methods.

use std::any::Any;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use net::slot::Redirect;
use raft::{GroupId, Index, NodeId, Time};
use runtime::SocketId;

use super::groups::Groups;
use super::message::ShardMessage;
use super::peers::Peers;
use super::settings::ShardSettings;
pub use super::stopping::StopAction;
use super::turn::Turn;
use crate::app::{Events, Fed, SharedSetup, Valid};
use crate::base::io::{Action, Input};
use crate::base::level::{Level, QUESTIONS};
use crate::directory::Directory;
use crate::members::Table;
use crate::request::files::FilesRequest;
use crate::request::{Offer, Outcome, ReplyTo, Ticket};

/// Clusters that began at this level or later close connections and order pipelines by default.
const NEW_FROM: Level = Level(3);

/// Makes the front of each shard of one node.
pub type Fronts = Arc<dyn Fn(&ShardSettings) -> Box<dyn Front> + Send + Sync>;

/// What a protocol for clients adds to a node. The default serves no clients.
#[derive(Clone)]
pub struct Protocol {
    /// The users and settings of a new cluster.
    pub setup: SharedSetup,
    /// Makes what the fronts of one node share.
    pub fronts: fn(&Directory) -> Fronts,
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol { setup: SharedSetup::default(), fronts: |_| Arc::new(|_| Box::new(NoClients)) }
    }
}

/// The clients of one shard: bytes in, requests out; answers in, replies out. It touches no socket itself.
pub trait Front {
    /// A turn begins.
    fn begin_turn(&mut self, _now: Time) {}

    /// Whether `socket` belongs to a client.
    fn has_socket(&self, _socket: SocketId) -> bool {
        false
    }

    /// Handles an event at a client's socket.
    fn handle_input(&mut self, _input: Input, _actions: &mut Vec<Action>) {}

    /// Gathers the input that this turn parses, if the turn admits clients. Returns whether there is any.
    fn gather_input(&mut self) -> bool {
        false
    }

    /// Handles a message from the front of another shard.
    fn handle_message(&mut self, _host: &mut Host<'_>, _message: Box<dyn Any + Send>) {}

    /// Handles a question from the front of another node, or from the library. False: it is unknown.
    fn handle_question(&mut self, _host: &mut Host<'_>, _question: &[u8], _reply_to: ReplyTo) -> bool {
        false
    }

    /// Handles one answer to its own question `number`. Empty bytes stand for a missing answer.
    fn handle_part(&mut self, _host: &mut Host<'_>, _number: u64, _answer: &[u8]) {}

    /// Turns the gathered input into requests, and calls `dispatch` with them once.
    fn offer_requests(&mut self, dispatch: &mut dyn FnMut(&[Offer<'_>])) {
        dispatch(&[]);
    }

    /// Hands out the next request to the shard's store.
    fn take_store_request(&mut self) -> Option<StoreRequest> {
        None
    }

    /// Sends its messages and questions to the other fronts.
    fn send_messages(&mut self, _host: &mut Host<'_>) {}

    /// Does the work that time makes due, ten times a second.
    fn tick(&mut self, _actions: &mut Vec<Action>) {}

    /// Updates its metrics and ends overdue questions, after each tick.
    fn review(&mut self, _host: &mut Host<'_>) {}

    /// Handles the events of a group's application.
    fn handle_events(&mut self, _host: &mut Host<'_>, _group: GroupId, _events: Events) {}

    /// Handles the events of a group of which this node is a guest.
    fn handle_fed(&mut self, _host: &mut Host<'_>, _group: GroupId, _fed: Fed) {}

    /// Handles the end of a merged group. If this node was behind, its last events never come.
    fn handle_retired(&mut self, _host: &mut Host<'_>, _group: GroupId) {}

    /// Handles a message that a decided command has published.
    fn handle_published(&mut self, _host: &mut Host<'_>, _message: &[u8]) {}

    /// Puts [`Host::setup`] and [`Host::table`] in force.
    fn adopt_setup(&mut self, _host: &mut Host<'_>) {}

    /// Handles the answer to a request with [`ReplyTo::Client`].
    fn handle_answer(&mut self, _ticket: Ticket, _outcome: Outcome, _bytes: Cow<'_, [u8]>) {}

    /// Ends the turn: sends the replies, and pauses or closes connections.
    fn flush(&mut self, _host: &mut Host<'_>) {}

    /// Whether the next turn has work for it already.
    fn has_more(&self) -> bool {
        false
    }

    /// On shard 0: the shards that get the new connections of its port. `None`: those with groups.
    fn serving_shards(&self) -> Option<&[u16]> {
        None
    }

    /// Prepares for a planned stop, and returns how long its clients need before that begins.
    fn prepare_stop(&mut self) -> Duration {
        Duration::ZERO
    }

    /// Does its part of a planned stop. Returns whether connections are left.
    fn stop(&mut self, _action: StopAction, _actions: &mut Vec<Action>) -> bool {
        false
    }

    /// Whether a client has a reply that is not sent yet, or a command that can be parsed.
    fn owes_answers(&self) -> bool {
        false
    }

    /// Asserts what holds of its requests between turns, for the simulator's checks.
    fn check(&self) {}

    /// Its bounded queues, each with name, size and limit, for the simulator's checks.
    fn bounds(&self) -> Vec<(&'static str, usize, usize)> {
        Vec::new()
    }

    /// Its counts that must be zero once no client waits, for the simulator's checks.
    fn leftovers(&self) -> Vec<(&'static str, usize)> {
        Vec::new()
    }
}

struct NoClients;

impl Front for NoClients {}

/// What a front asks of the store.
pub enum StoreRequest {
    /// A checkpoint of every group of this node.
    CheckpointAll,
    /// The files of a group of any shard, for a backup. The client is one of this shard's.
    Files(FilesRequest),
}

/// What a front may do in a turn, beside making requests.
pub struct Host<'t> {
    pub(super) turn: &'t mut Turn,
    pub(super) peers: &'t mut Peers,
    pub(super) groups: &'t mut Groups,
}

impl Host<'_> {
    /// The present time, which is later than the turn's by the work done since.
    pub fn read_clock(&self) -> Time {
        self.turn.read_clock()
    }

    /// The users and settings that are in force on this shard.
    pub fn setup(&self) -> &Valid {
        &self.turn.setup
    }

    /// Whether this node closes its clients' connections when it cannot serve them, or refuses their commands.
    pub fn closes_connections(&self) -> bool {
        let options = &self.turn.settings.options;
        self.turn.directory.is_claimed()
            || options.close_connections.unwrap_or_else(|| {
                options.redirect == Redirect::Proxy && (self.is_new_cluster() || self.has_lost_disk())
            })
    }

    /// Whether the commands of a connection keep their order across groups.
    pub fn orders_pipelines(&self) -> bool {
        self.turn.settings.options.pipeline_order.unwrap_or_else(|| self.is_new_cluster())
    }

    fn has_lost_disk(&self) -> bool {
        self.turn.directory.is_alone() && !self.groups.have_started()
    }

    fn is_new_cluster(&self) -> bool {
        let ShardSettings { directory, born, .. } = &self.turn.settings;
        [*born, directory.oldest_born(), directory.level()].into_iter().all(|level| level >= NEW_FROM)
    }

    /// The time that the clocks of a quorum agree on, in milliseconds since 1970.
    pub fn unix_ms(&self) -> Option<u64> {
        self.peers.wall_time(self.turn.now).map(|wall| wall.ms)
    }

    /// What the node's shards share.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.turn.directory
    }

    /// The table of groups that is in force on this shard.
    pub fn table(&self) -> &Arc<Table> {
        self.groups.table()
    }

    /// The shards of this node whose groups have slots, ascending.
    pub fn hosts_of_keys(&self) -> &[u16] {
        self.groups.hosts_of_keys()
    }

    /// Whether the pace lets a slot move go on after a round of `bytes`. If not, a turn begins when it will.
    pub fn pace_slots(&mut self, bytes: u64) -> bool {
        self.turn.pacer.take_slots(self.turn.now, bytes).map_err(|time| self.turn.wake_by(time)).is_ok()
    }

    /// Asks for a turn no later than `time`.
    pub fn wake_by(&mut self, time: Time) {
        self.turn.wake_by(time);
    }

    /// Whether this shard leads a group.
    pub fn leads(&self, group: GroupId) -> bool {
        self.groups.leads(group) && !self.turn.is_stopping
    }

    /// Whether this shard has lately led a group in a term.
    pub fn has_led(&self, group: GroupId, term: raft::Term) -> bool {
        self.groups.number_of(group).is_some_and(|number| self.groups[number].has_led_in(term))
    }

    /// The pulse for the front's long work.
    pub fn pulse(&self) -> &runtime::pulse::Pulse {
        &self.turn.pulse
    }

    /// The work at the sockets, which the driver does after the turn.
    #[inline]
    pub fn actions(&mut self) -> &mut Vec<Action> {
        &mut self.turn.actions
    }

    /// Answers a request or a question at the end of the turn.
    pub fn answer(&mut self, to: ReplyTo, bytes: &[u8]) {
        self.turn.answers.push(to, Outcome::Done, |out| out.extend_from_slice(bytes));
    }

    /// Has a request or a question fail at the end of the turn.
    pub fn fail(&mut self, to: ReplyTo, outcome: Outcome) {
        self.turn.answers.fail(to, outcome);
    }

    /// The other shards of this node, once they run.
    pub fn other_shards(&self) -> impl Iterator<Item = u16> + use<> {
        self.turn.mesh.others(self.turn.shard)
    }

    /// Sends a message to the front of another shard.
    pub fn send(&mut self, shard: u16, message: impl Any + Send) {
        self.turn.mesh.send(shard, ShardMessage::Front(Box::new(message)));
    }

    /// Asks the front of each connected node, and returns how many parts will come for question `number`. Only shard 0
    /// surely has a link to every node.
    pub fn ask_nodes(&mut self, number: u64, question: &[u8], deadline: Time) -> usize {
        self.peers.ask_fronts(number, question, deadline, None)
    }

    /// The same, but no part comes from the node `unawaited`.
    pub fn ask_nodes_but(
        &mut self,
        unawaited: Option<NodeId>,
        number: u64,
        question: &[u8],
        deadline: Time,
    ) -> usize {
        self.peers.ask_fronts(number, question, deadline, unawaited)
    }

    /// The number of other nodes that must confirm a published message; 0 at a level without questions.
    pub fn others_in_quorum(&self) -> usize {
        let directory = &self.turn.settings.directory;
        directory.allows(&QUESTIONS).map_or(0, |_| directory.confirmations_needed())
    }

    /// The slow node, if a quorum is in reach without it.
    pub fn slow_peer(&self) -> Option<NodeId> {
        let heard = || self.peers.node_links().filter(|(link, _)| self.peers.is_up(*link)).count();
        self.turn.directory.slow_peer().filter(|_| heard() > self.others_in_quorum())
    }

    /// If this shard leads `group`, tells the followers that it `selects` of its newest commit in this turn, and not with the next append or beat.
    pub fn tell_commit(&mut self, group: GroupId, selects: impl Fn(NodeId) -> bool) {
        let Some(number) = self.groups.number_of(group) else { return };
        let raft = self.groups[number].raft_mut();
        raft.tell_commit(selects);
        self.peers.queue_messages(number, group, raft);
    }

    /// The entry up to which this front has had the events of a group of its shard, if that is known.
    pub fn delivered(&self, group: GroupId) -> Option<Index> {
        self.groups.delivered(group)
    }

    /// Has [`Host::delivered`] follow the leader without a pause. True: the next turn has a frame to send for
    /// that.
    pub fn hasten_delivery(&mut self, group: GroupId) -> bool {
        self.groups.hasten_delivery(self.turn, self.peers, group)
    }

    /// Has this turn take the events of a group's replica, even if that is idle.
    pub fn visit(&mut self, group: GroupId) {
        self.groups.number_of(group).into_iter().for_each(|number| self.groups.mark_dirty(number));
    }

    /// Ends the scripts that run on this shard, and counts them. A killed script whose leader then changes is
    /// not retried, and gets `answer`.
    pub fn kill_scripts(&mut self, answer: &[u8]) -> u64 {
        self.groups.kill_scripts(self.turn, self.peers, answer) + self.turn.kill_scripts()
    }
}
