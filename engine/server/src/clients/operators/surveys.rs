//! Takes CLIENT LIST, KILL and UNBLOCK to all shards, once no connection is [between two](crate::clients::transit).

use std::sync::Arc;
use std::time::Duration;

use net::resp::reply;
use node::request::ReplyTo;
use node::shard::front::Host;
use raft::Time;
use redis::{Broadcast, ClientsAsk};
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::front::Message;
use crate::clients::messaging::broadcasts::Reach;
use crate::clients::transit::LOOK_INTERVAL;

/// The longest wait for moving connections. It ends before another node gives its question up.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A command about the connections of all shards.
pub(crate) enum Survey {
    /// For this node alone, with the asking connection and the number of its reply.
    Node(ClientsAsk, SocketId, u64),
    Cluster(Arc<Broadcast>, Reach, ReplyTo),
}

/// The surveys that wait, each with the end of its wait.
#[derive(Default)]
pub(crate) struct Surveys(Vec<(Survey, Time)>);

impl Clients {
    /// Has a survey begin at the end of this turn's dispatch, or soon after.
    pub(crate) fn queue_survey(&mut self, survey: Survey) {
        self.surveys.0.push((survey, self.connections.now + WAIT_MAX));
    }

    /// The same for a broadcast.
    pub(crate) fn queue_cluster_survey(&mut self, what: &Arc<Broadcast>, reach: Reach, reply_to: ReplyTo) {
        self.queue_survey(Survey::Cluster(Arc::clone(what), reach, reply_to));
    }

    #[inline]
    pub(crate) fn has_surveys(&self) -> bool {
        !self.surveys.0.is_empty()
    }

    /// Begins the surveys that wait, unless connections move.
    pub(crate) fn begin_surveys(&mut self, host: &mut Host<'_>) {
        let now = self.connections.now;
        let Some(&(_, until)) = self.surveys.0.first() else { return };
        let _under_way = self.shared.transit.begin_survey();
        if now < until && self.shared.transit.moves() > 0 {
            return host.wake_by(now + LOOK_INTERVAL);
        }
        for (survey, _) in std::mem::take(&mut self.surveys.0) {
            match survey {
                Survey::Node(ask, socket, reply) => self.ask_shards(host, &ask, socket, reply),
                Survey::Cluster(what, reach, reply_to) => self.begin_broadcast(host, &what, reach, reply_to),
            }
            host.other_shards()
                .for_each(|shard| host.send(shard, Message::Surveyed(self.shared.transit.begin_survey())));
        }
    }

    fn ask_shards(&mut self, host: &mut Host<'_>, ask: &ClientsAsk, socket: SocketId, reply: u64) {
        for shard in 0..self.directory.placement.shards {
            let reply_to = ReplyTo::part(socket, reply, shard.into());
            if shard == self.shard {
                self.answer_ask(host, ask, reply_to);
            } else {
                host.send(shard, Message::Ask(ask.clone(), reply_to.seen_from_other_shards(self.shard)));
            }
        }
    }

    pub(crate) fn answer_ask(&mut self, host: &mut Host<'_>, ask: &ClientsAsk, reply_to: ReplyTo) {
        let (lines, count) = self.on_clients_ask(ask, reply_to, host.actions());
        let mut answer = Vec::new();
        match ask {
            ClientsAsk::List(_) => reply::bulk(&mut answer, &lines),
            _ => reply::integer(&mut answer, count.cast_signed()),
        }
        host.answer(reply_to, &answer);
    }
}
