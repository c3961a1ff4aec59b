//! Identifiers of nodes, clusters, requests, cells and logs. With the feature `check`, also the renaming of nodes, for
//! symmetry reduction.
//!
//! Every id is a newtype over `u64` (over `u32` for groups, over `u8` for cells and logs). An id is never reused.

#[cfg(feature = "check")]
mod permute;

#[cfg(feature = "check")]
pub use permute::{Permutation, Permute};

macro_rules! id {
    ($(#[$meta:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        #[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
        pub struct $name(pub $inner);

        impl ::core::fmt::Display for $name {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}
#[allow(unused_imports, reason = "for the protocols, which are features")]
pub(crate) use id;

id!(
    /// A node of a cluster. The id of a removed node is never given to another node.
    NodeId(u64),
    "n"
);
id!(
    /// A cluster. Frames and durable records of another cluster are rejected.
    ///
    /// Give each cluster its own id. Raft, services and shards also draw a random identity, which separates two clusters with one id.
    /// Calls, CRDTs, leaderless stores and commit protocols have no such identity. Neither have the clients and outside peers of an
    /// `on_raft` group, or the groups of a plain `Host` before their first election. Only distinct ids, or a secret or an authority for
    /// each cluster, separate those.
    ClusterId(u64),
    "cluster-"
);
id!(
    /// One of the Raft groups that share a host. The id of a removed group is never given to another group.
    GroupId(u32),
    "group-"
);
id!(
    /// Correlates a request with its reply. The application chooses it; machines do not interpret it.
    RequestId(u64),
    "r"
);
id!(
    /// Names a durable cell of one machine.
    CellId(u8),
    "cell-"
);
id!(
    /// Names a durable log of one machine. The ids 253 and 254 are reserved.
    LogId(u8),
    "log-"
);

/// Implements `Permute` for types that hold no node ids.
#[allow(unused_macros, reason = "for the protocols, which are features")]
macro_rules! no_nodes_inside {
    ($($t:ty),* $(,)?) => {
        $(#[cfg(feature = "check")]
        impl $crate::id::Permute for $t {
            #[inline]
            fn permute(&mut self, _by: &$crate::id::Permutation<'_>) {}
        })*
    };
}
#[allow(unused_imports, reason = "for the protocols, which are features")]
pub(crate) use no_nodes_inside;
