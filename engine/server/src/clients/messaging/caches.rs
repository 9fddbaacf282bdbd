//! CLIENT TRACKING: which clients cache which keys, and their invalidations.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Broadcast, Carrying, ClientFilter, ClientsAsk, ClusterView};
use runtime::SocketId;

use crate::clients::connection::table::Connections;
use crate::clients::view::View;

/// Above this many bytes of tracked keys, some are invalidated although they have not changed.
const BYTES_MAX: usize = 64 << 20;
/// The memory that a tracked key takes in addition to its bytes.
const KEY_BYTES: usize = 80;

/// The tracking clients of a shard.
#[derive(Default)]
pub(crate) struct Caches {
    /// The index of each client's connection, by client id.
    indexes: BTreeMap<u64, usize>,
    /// The ids of the clients that track prefixes, each with their number.
    by_prefix: BTreeMap<u64, u64>,
    /// Keys with the ids of their readers. An invalidation removes the pair.
    read: BTreeSet<(Vec<u8>, u64)>,
    /// The different keys among those.
    keys: u64,
    prefixes: u64,
    bytes: usize,
    /// For each client whose last read is a script: the number of its reply, and the keys that are tracked only because it declares them.
    guesses: BTreeMap<u64, (u64, Vec<Vec<u8>>)>,
}

impl Caches {
    /// Records a client's tracking mode and the keys that it read, after one of its commands.
    pub(crate) fn track(&mut self, connections: &mut Connections, index: usize) {
        let Some(client) = connections.get_mut(index) else { return };
        let (id, reply) = (client.session.id, client.replies.next().wrapping_sub(1));
        let Some(tracking) = &mut client.session.tracking else { return self.untrack(connections, id) };
        self.indexes.insert(id, index);
        if let count @ 1.. = tracking.prefixes.len() as u64 {
            self.prefixes = self.prefixes + count - self.by_prefix.insert(id, count).unwrap_or(0);
        }
        if std::mem::take(&mut tracking.is_guess) {
            let new = tracking.read.drain(..).filter(|key| self.add(key.clone(), id)).collect();
            self.guesses.insert(id, (reply, new));
        } else if !tracking.read.is_empty() {
            self.guesses.remove(&id);
            tracking.read.drain(..).for_each(|key| _ = self.add(key, id));
        }
        self.publish(connections);
    }

    fn publish(&self, connections: &Connections) {
        let metrics = connections.metrics();
        connections.directory.tracking.set(&metrics.tracking_clients, self.indexes.len());
        metrics.tracked_keys.set(self.keys);
        metrics.tracked_reads.set(self.read.len() as u64);
        metrics.tracked_prefixes.set(self.prefixes);
    }

    /// Whether any client tracks the key of a pair.
    fn has_key(&self, reader: &(Vec<u8>, u64)) -> bool {
        let neighbours = [self.read.range(..reader).next_back(), self.read.range(reader..).next()];
        neighbours.into_iter().flatten().any(|(key, _)| *key == reader.0)
    }

    /// Tracks a key for a client, and answers whether that is new.
    fn add(&mut self, key: Vec<u8>, id: u64) -> bool {
        let (bytes, reader) = (KEY_BYTES + key.len(), (key, id));
        self.keys += u64::from(!self.has_key(&reader));
        let is_new = self.read.insert(reader);
        self.bytes += bytes * usize::from(is_new);
        is_new
    }

    fn remove(&mut self, reader: &(Vec<u8>, u64)) {
        if self.read.remove(reader) {
            self.bytes -= KEY_BYTES + reader.0.len();
            self.keys -= u64::from(!self.has_key(reader));
        }
    }

    /// Forgets the keys that a script has declared and, by its answer, not read. They are tracked until then, so that no change is missed.
    pub(crate) fn correct_guess(&mut self, id: u64, reply: u64, answer: &Carrying<'_>) {
        let Some((_, declared)) = self.guesses.remove(&id).filter(|(own, _)| *own == reply) else { return };
        let Some(read) = answer.read_keys().map(BTreeSet::from_iter) else { return };
        declared.into_iter().filter(|key| !read.contains(key)).for_each(|key| self.remove(&(key, id)));
    }

    /// Forgets a client. Its keys stay until they are invalidated or the last tracking client is gone.
    pub(crate) fn untrack(&mut self, connections: &Connections, id: u64) {
        self.prefixes -= self.by_prefix.remove(&id).unwrap_or(0);
        self.guesses.remove(&id);
        if self.indexes.remove(&id).is_some() && self.indexes.is_empty() {
            *self = Caches::default();
        }
        self.publish(connections);
    }

    /// Invalidates keys until [`BYTES_MAX`] and `tracking-table-max-keys` hold. It runs after the turn's reads have reserved their
    /// replies, so that no invalidation overtakes its read.
    pub(crate) fn trim(&mut self, connections: &mut Connections, view: &View) {
        while let Some((key, _)) = self.read.first().filter(|_| {
            self.bytes > BYTES_MAX || (1..self.keys).contains(&view.setup().settings.tracked_keys_max)
        }) {
            self.invalidate_readers(connections, view, &key.clone(), None);
        }
    }

    /// Invalidates changed keys for their readers and for the clients that track a prefix of them. A key comes with the connection
    /// that alone has changed it, if that is of this shard.
    pub(crate) fn invalidate_keys(
        &mut self,
        connections: &mut Connections,
        view: &View,
        keys: &BTreeMap<&[u8], Option<SocketId>>,
    ) {
        keys.iter().for_each(|(key, writer)| self.invalidate_readers(connections, view, key, *writer));
        for &id in self.by_prefix.keys() {
            let tracking =
                self.indexes.get(&id).and_then(|index| connections.get(*index)?.session.tracking.as_ref());
            for prefix in tracking.map(|tracking| tracking.prefixes.clone()).unwrap_or_default() {
                let is_news =
                    |key: &[u8], writer| key.starts_with(&prefix) && !is_loop(connections, id, writer);
                let found = keys.iter().filter(|(key, writer)| is_news(key, **writer));
                let found: Vec<_> = found.map(|(key, _)| key.to_vec()).collect();
                if !found.is_empty() {
                    self.invalidate(connections, view, id, Some(found));
                }
            }
        }
    }

    /// Invalidates all keys for all tracking clients.
    pub(crate) fn invalidate_all(&mut self, connections: &mut Connections, view: &View) {
        (self.read, self.keys, self.bytes) = Default::default();
        self.publish(connections);
        self.indexes.keys().for_each(|id| self.invalidate(connections, view, *id, None));
    }

    /// Tells the clients that redirect to connection `to` of another node that it is gone.
    pub(crate) fn lose_redirect(&self, connections: &mut Connections, to: u64) {
        for &index in self.indexes.values() {
            if connections.get(index).and_then(|client| client.session.tracking.as_ref()?.redirect)
                == Some(to)
            {
                tell_of_lost_redirect(connections, index);
            }
        }
    }

    /// Invalidates a key for its readers. A writer with NOLOOP stays a reader, for it may have asked for the key again already.
    fn invalidate_readers(
        &mut self,
        connections: &mut Connections,
        view: &View,
        key: &[u8],
        writer: Option<SocketId>,
    ) {
        let readers = self.read.range((key.to_vec(), 0)..).take_while(|(read, _)| read == key);
        let readers: Vec<_> = readers.filter(|(_, id)| !is_loop(connections, *id, writer)).cloned().collect();
        for reader in readers {
            self.remove(&reader);
            self.publish(connections);
            // A client that has changed to prefixes hears only of those.
            if !self.by_prefix.contains_key(&reader.1) {
                self.invalidate(connections, view, reader.1, Some(vec![reader.0]));
            }
        }
    }

    /// Sends an invalidation to client `id`, or to the client that it redirects to. `None` means all keys.
    pub(super) fn invalidate(
        &self,
        connections: &mut Connections,
        view: &View,
        id: u64,
        keys: Option<Vec<Vec<u8>>>,
    ) {
        let Some(&index) = self.indexes.get(&id) else { return };
        match connections.get(index).and_then(|client| client.session.tracking.as_ref()?.redirect) {
            Some(to) if view.is_remote_client(to) => {
                connections.for_nodes.push(Broadcast::Invalidate { to, keys })
            }
            Some(to) if !view.has_client(to) => tell_of_lost_redirect(connections, index),
            Some(to) => connections.forward(ClientsAsk::Invalidate(ClientFilter::of(to), keys)),
            None => send_invalidation(connections, index, keys.as_deref()),
        }
    }
}

/// Whether `writer` is the client `id`, and that has asked not to hear of its own writes.
fn is_loop(connections: &Connections, id: u64, writer: Option<SocketId>) -> bool {
    let session = writer.and_then(|socket| connections.find(socket)).map(|index| &connections[index].session);
    session
        .filter(|session| session.id == id)
        .and_then(|session| session.tracking.as_ref())
        .is_some_and(|tracking| tracking.has_no_loop)
}

fn tell_of_lost_redirect(connections: &mut Connections, index: usize) {
    let message = connections[index].session.lose_redirect();
    connections.push_message(index, &message);
}

/// Sends an invalidation on a connection, if its session can take one. `None` means all keys.
pub(crate) fn send_invalidation(connections: &mut Connections, index: usize, keys: Option<&[Vec<u8>]>) {
    let Some(client) = connections.get_mut(index) else { return };
    let mut message = Vec::new();
    client.session.invalidation(keys, &mut message);
    if !message.is_empty() {
        connections.push_message(index, &message);
    }
}
