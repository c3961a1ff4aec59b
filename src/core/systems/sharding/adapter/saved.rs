//! The content of the file `layout`: what a node needs to start, and to route, while the map is down.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, require};
use crate::id::NodeId;
use crate::sharding::gate::{Affiliation, Gate};
use crate::sharding::{Layout, Partitioning};
use crate::wire;

/// Names the first format of the file. The text is not stored, but is mixed into the checksum, so a file
/// verifies only under its own format.
const FORMAT: &[u8] = b"quorate sharding node 1";
/// Names the second format, which has the fields of the first one followed by the `Affiliation`.
const FORMAT_2: &[u8] = b"quorate sharding node 2";

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Saved {
    /// A random id, generated when the directory is created. The map records it, and so recognises a node
    /// that comes back with an empty disk under its old node id.
    pub disk: u64,
    /// The first voters of the map. Empty for a node that has joined.
    pub founders: Vec<NodeId>,
    /// Addresses from the node's configuration that a layout has superseded. We ignore them at the next
    /// start.
    pub outdated: BTreeMap<NodeId, Arc<str>>,
    /// A committed layout, which may be of any age.
    pub layout: Layout,
    /// The durable state of the gate. `None` in a file of the first format. We keep writing that format until
    /// all nodes are upgraded, so that this node can still be downgraded.
    #[serde(skip)]
    pub affiliation: Option<Affiliation>,
}

impl Saved {
    /// The content for a new node. `random` becomes its disk id, except that we avoid 0, which means
    /// "unknown".
    pub fn new(random: u64, founders: Vec<NodeId>) -> Self {
        Self {
            disk: random.max(1),
            founders,
            outdated: BTreeMap::new(),
            layout: Layout::default(),
            affiliation: Some(Affiliation::default()),
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, wire::DecodeError> {
        match wire::decode_with_checksum::<(Self, Affiliation)>(bytes, FORMAT_2) {
            Ok((saved, affiliation)) => Ok(Self { affiliation: Some(affiliation), ..saved }),
            Err(_) => wire::decode_with_checksum(bytes, FORMAT),
        }
    }

    pub fn encode(&self) -> Result<Vec<u8>, wire::EncodeError> {
        let mut bytes = Vec::new();
        match self.affiliation {
            Some(affiliation) => {
                wire::encode_with_checksum(&(self, affiliation), FORMAT_2, usize::MAX, &mut bytes)?;
            }
            None => wire::encode_with_checksum(self, FORMAT, usize::MAX, &mut bytes)?,
        }
        Ok(bytes)
    }

    /// Creates the `Gate` for node `me` from the saved state.
    pub fn gate(&self, me: NodeId) -> Gate {
        Gate::new(me, self.disk, !self.founders.is_empty(), self.affiliation.unwrap_or_default())
    }

    /// Checks that node `me` may start with this file. `is_lonely` means that its configuration lists no
    /// other node.
    pub fn check(&self, me: NodeId, partitioning: Partitioning, is_lonely: bool) -> Result<(), ConfigError> {
        let layout = &self.layout;
        let found = layout.partitioning();
        require!(!layout.is_removed(me), "me", "is {me}, which has left the cluster: join under a new id");
        require!(
            layout.shard_count() == 0 || found == partitioning,
            "PARTITIONING",
            "is {partitioning:?}, but the cluster has {found:?}: start the state machine that founded it"
        );
        self.check_contact(is_lonely)
    }

    /// Checks that the node can find its cluster: it is a founder, or knows a node from its configuration or
    /// its saved layout.
    pub fn check_contact(&self, is_lonely: bool) -> Result<(), ConfigError> {
        let has_contact = !is_lonely || !self.founders.is_empty() || self.layout.nodes().next().is_some();
        require!(
            has_contact,
            "nodes",
            "names only this node: add the id and the address of a running node to join it"
        );
        Ok(())
    }

    /// Adopts `layout` and `affiliation` if they differ enough from the saved ones to justify writing the
    /// file. Returns whether the caller must write it.
    pub fn update(&mut self, layout: &Layout, affiliation: Affiliation) -> bool {
        let old = &self.layout;
        let affiliation = (affiliation.is_sealed || self.affiliation.is_some()).then_some(affiliation);
        let is_same = affiliation == self.affiliation
            && old.next_group() == layout.next_group()
            && old.nodes().eq(layout.nodes())
            && old.voters() == layout.voters()
            && old.moves().all(|it| layout.shard_move(it.id).is_some())
            && old.shards().map(|it| it.epoch).eq(layout.shards().map(|it| it.epoch));
        // We ignore all other differences. They are mostly size reports, which are frequent and do not affect
        // routing.
        if !is_same {
            self.affiliation = affiliation;
            self.layout = layout.clone();
        }
        !is_same
    }
}
