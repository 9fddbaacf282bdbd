//! What a guest remembers of the backups that it passes on to holders.

use std::collections::BTreeMap;

use raft::{GroupId, NodeId, Time};

use crate::request::files::{ClientId, FilesRequest};

/// The backups of this node that read files of other nodes.
#[derive(Default)]
pub(super) struct RemoteFiles {
    /// The holder that each client has asked about a group. Its later requests go there too, whichever node leads.
    pub(super) holders: Vec<(ClientId, GroupId, NodeId)>,
    /// The clients for which some holder may keep files.
    pub(super) clients: Vec<ClientId>,
    pub(super) asked: BTreeMap<u64, FilesRequest>,
    pub(super) count: u64,
    pub(super) reminds_at: Time,
}

impl RemoteFiles {
    pub(super) fn forget(&mut self, request: &FilesRequest) {
        self.holders.retain(|(client, group, _)| (*client, *group) != (request.client, request.ask.group()));
    }
}
