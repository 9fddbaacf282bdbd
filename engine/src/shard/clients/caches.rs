//! Which clients cache which keys, and their invalidations.

use std::collections::{BTreeMap, BTreeSet};

use redis::{ClientFilter, ClientsAsk, ClusterView};

use super::Clients;

/// Beyond so many bytes of tracked keys, some are invalidated though they have not changed.
const BYTES_MAX: usize = 64 << 20;
/// What a tracked key takes beside its bytes.
const KEY_BYTES: usize = 80;

/// The tracking clients of a shard, by their ids.
#[derive(Default)]
pub(super) struct Caches {
    /// Their places in the table.
    slots: BTreeMap<u64, usize>,
    /// Those that track prefixes.
    by_prefix: BTreeSet<u64>,
    /// Keys with their readers. A reader is told once.
    read: BTreeSet<(Vec<u8>, u64)>,
    bytes: usize,
}

impl Clients {
    /// After a command of a client that tracks keys, or did before it.
    pub(super) fn track(&mut self, slot: usize) {
        let Some(session) = self.table[slot].as_mut().map(|client| &mut client.session) else { return };
        let (id, caches) = (session.id, &mut self.caches);
        let Some(tracking) = &mut session.tracking else { return self.untrack(id) };
        caches.slots.insert(id, slot);
        caches.by_prefix.extend(tracking.prefixes.first().map(|_| id));
        for key in tracking.read.drain(..) {
            caches.bytes += (KEY_BYTES + key.len()) * usize::from(caches.read.insert((key, id)));
        }
        self.directory.metrics(self.shard).tracking_clients.set(caches.slots.len() as u64);
    }

    pub(super) fn untrack(&mut self, id: u64) {
        self.caches.by_prefix.remove(&id);
        if self.caches.slots.remove(&id).is_some() && self.caches.slots.is_empty() {
            self.caches = Caches::default();
        }
        self.directory.metrics(self.shard).tracking_clients.set(self.caches.slots.len() as u64);
    }

    /// Keeps the limit. It runs once the turn's reads have their reply slots, so that no invalidation overtakes its read.
    pub(super) fn trim_caches(&mut self) {
        while let Some((key, _)) = self.caches.read.first().filter(|_| self.caches.bytes > BYTES_MAX) {
            self.invalidate_readers(&key.clone());
        }
    }

    fn invalidate_readers(&mut self, key: &[u8]) {
        let readers: Vec<_> = self
            .caches
            .read
            .range((key.to_vec(), 0)..)
            .take_while(|(read, _)| read == key)
            .cloned()
            .collect();
        for reader in readers {
            self.caches.read.remove(&reader);
            self.caches.bytes -= KEY_BYTES + key.len();
            self.invalidate(reader.1, Some(vec![reader.0]));
        }
    }

    /// These keys have changed.
    pub(super) fn keys_changed(&mut self, keys: &BTreeSet<&[u8]>) {
        keys.iter().for_each(|key| self.invalidate_readers(key));
        for id in self.caches.by_prefix.clone() {
            let tracking = self
                .caches
                .slots
                .get(&id)
                .and_then(|slot| self.table[*slot].as_ref()?.session.tracking.as_ref());
            for prefix in tracking.map(|tracking| tracking.prefixes.clone()).unwrap_or_default() {
                let found: Vec<_> =
                    keys.iter().filter(|key| key.starts_with(&prefix)).map(|key| key.to_vec()).collect();
                if !found.is_empty() {
                    self.invalidate(id, Some(found));
                }
            }
        }
    }

    /// Any key may have changed.
    pub(super) fn all_keys_changed(&mut self) {
        (self.caches.read, self.caches.bytes) = Default::default();
        self.caches.slots.clone().into_keys().for_each(|id| self.invalidate(id, None));
    }

    fn invalidate(&mut self, id: u64, keys: Option<Vec<Vec<u8>>>) {
        let Some(&slot) = self.caches.slots.get(&id) else { return };
        match self.table[slot].as_ref().and_then(|client| client.session.tracking.as_ref()?.redirect) {
            Some(to) if !self.view.has_client(to) => {
                let Some(client) = &mut self.table[slot] else { return };
                let message = client.session.lose_redirect();
                client.tell(&message);
                self.touch(slot);
            }
            Some(to) => self.redirected.push(ClientsAsk::Invalidate(ClientFilter::of(to), keys)),
            None => self.tell_invalidation(slot, keys.as_deref()),
        }
    }

    pub(super) fn tell_invalidation(&mut self, slot: usize, keys: Option<&[Vec<u8>]>) {
        let Some(client) = &mut self.table[slot] else { return };
        let mut message = Vec::new();
        client.session.invalidation(keys, &mut message);
        if !message.is_empty() {
            client.tell(&message);
            self.touch(slot);
        }
    }
}
