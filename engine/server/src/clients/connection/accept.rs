//! Which clients may be connected: accepting or rejecting a connection, and closing it when its user loses
//! the right to it.

use std::net::SocketAddr;

use raft::Time;
use runtime::SocketId;

use super::errors::{PROTECTED, STOPPING, TOO_MANY_CLIENTS};
use super::ids::client_id;
use super::{Connection, Standing, Suspension};
use crate::clients::Clients;
use node::app::Valid;
use node::base::io::Action;
use redis::{ClusterView, Login, Session};

impl Clients {
    /// Adds a new connection, given the client's address and this node's. A rejected connection gets an error
    /// and is closed.
    pub(crate) fn accept(
        &mut self,
        now: Time,
        socket: SocketId,
        [address, local_address]: [SocketAddr; 2],
        actions: &mut Vec<Action>,
    ) {
        self.connections.metrics().connections_total.add(1);
        self.accepted += 1;
        let id = client_id(&self.directory, self.shard, self.accepted);
        let mut session = Session::new(id, address, local_address, self.view.unix_time());
        self.shared.client_ids(id).insert(id);
        session.is_sentinel = self.view.own_sentinel_port() == Some(local_address.port());
        session.begin(self.view.setup());
        let (login, clients_max) = (session.login, self.clients_max());
        while let Some(oldest) = self.unauthenticated.next_to_close(&self.connections, clients_max) {
            self.close(oldest, actions);
        }
        let mut client = Box::new(Connection::new(now, socket, session));
        if self.has_old_users {
            client.standing = Standing::Provisional;
        }
        let rejection = self.rejection(address);
        match rejection {
            None => actions.push(Action::Receive { socket }),
            Some(error) => {
                self.connections.metrics().rejected_total.add(1);
                client.reject(error);
            }
        }
        if login == Login::Missing {
            self.unauthenticated.push(socket);
        }
        let index = self.connections.insert(client);
        self.connections.publish_count();
        if rejection.is_some() {
            self.connections.touch(index);
        }
    }

    /// The most connections that this shard may have now.
    fn clients_max(&self) -> u64 {
        let (of_shard, of_node) = self.view.clients_max();
        let all = self.directory.shards.iter().map(|shard| shard.metrics.clients.get());
        let of_others = || all.sum::<u64>().saturating_sub(self.connections.count());
        of_node.map_or(of_shard, |of_node| of_node.saturating_sub(of_others()).min(of_shard))
    }

    /// The error for a new connection that is not served.
    fn rejection(&self, address: SocketAddr) -> Option<&'static [u8]> {
        if self.connections.service.is_draining {
            Some(if self.connections.service.closes { b"" } else { STOPPING })
        } else if !self.view.setup().needs_login()
            && !self.directory.access.welcomes_without_login(address.ip())
        {
            Some(PROTECTED)
        } else {
            (self.connections.count() >= self.clients_max()).then_some(TOO_MANY_CLIENTS)
        }
    }

    /// Puts a setup in force, and closes the connections that it does not allow.
    pub(crate) fn put_in_force(&mut self, valid: &Valid, actions: &mut Vec<Action>) {
        self.view.adopt(valid);
        self.caches.trim(&mut self.connections, &self.view);
        self.connections
            .metrics()
            .last_backup_timestamp_seconds
            .set(self.view.setup().settings.last_backup_unix_s);
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get_mut(index) else { continue };
            let setup = self.view.setup();
            // A listener would go on hearing without the login that it now needs.
            let listens_unasked = || {
                client.session.login == Login::NotNeeded
                    && setup.needs_login()
                    && (client.hears_nodes() || client.session.is_monitor)
            };
            // A password that was withdrawn while this node was down was never valid for this connection.
            let is_withdrawn =
                self.has_old_users && (client.session.may_lose_login(setup) || listens_unasked());
            match client.suspended {
                _ if !is_withdrawn && client.session.follow(setup) => {}
                // A client that is changing the setup gets its reply first.
                Some((_, Suspension::ChangingSetup | Suspension::AwaitingSetup(_))) => {
                    client.close_after_replies()
                }
                _ => self.close(index, actions),
            }
        }
    }
}
