//! All capability bits and levels of this crate. These numbers are sent to peers and stored on disk, so none
//! may change or be reused.
//!
//! Both exist for rolling upgrades. A *capability* says that one node can decode certain optional messages. A
//! *level* applies to a whole replicated group: it says which kinds of log entries its members use, and how
//! they apply them.
//!
//! Every release since 0.1.1 announces all capabilities of its family in the first table, apart from
//! `FAMILY_SETS`, and we refuse older peers. We still announce those bits, because release 0.1.4 withholds
//! messages from a peer that lacks them.

use crate::machine::Capabilities;

/// Defines the constants of one table, and a test that no two of them have the same number.
macro_rules! table {
    ($test:ident: $type:ty, $of_number:expr; $($number:literal $name:ident $meaning:literal)*) => {
        $(
            #[doc = $meaning]
            pub const $name: $type = $of_number($number);
        )*

        #[test]
        fn $test() {
            let numbers = [$($number),*];
            assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}: take a free number, and sort the rows");
        }
    };
}

// Bits 0 to 7 are reserved for Raft, and those from 32 on belong to applications.
table! {
    no_capabilities_collide: Capabilities, Capabilities::bit;
     8 LEVEL_1        "Services: the messages, operations and snapshots of level 1."
     9 ROOM           "Services: `Room`."
    10 PAGES          "Services: the transfer of pages of the archive."
    11 VERSION_REPLY  "Services: `SupportsVersion`, which no node of level 0 sends."
    12 LEVEL_2        "Services: the messages, operations and snapshots of level 2."
    13 DISPUTES       "Services: `DisputeDigest`, `ReportDigest` and `AskComparison`."
    14 SELF_REPAIR    "Shards: the node relays messages around broken links, and ends a move that its group has missed."
    15 OPERATIONS     "Shards: the calls and answers that are not basic, and the changes of the layout that concern repairs."
    16 CHUNKS         "CRDTs: `Transfer`."
    17 HOLDERS        "CRDTs: `Holders`."
    18 SEALS          "CRDTs: `AskCollector` and `Collector`. The node seals tombstones before it collects them."
    19 RUNS           "CRDTs: packed changes, `AskBridges` and `Bridges`."
    20 LEVELS         "Machines on Raft: the reports of levels."
    21 FORWARDING     "Sagas: forwarded requests, and their replies."
    22 SHORT_DIGESTS  "CRDTs: `Short`, `AskDigest`, and the offer of a digest in chunks."
    23 SURVIVORS      "Shards: `Call::Survivor` and `Change::Bypass`."
    24 WRITE_OFFS     "Atomic commit: `WrittenOff`."
    25 ANNOUNCEMENTS  "Atomic commit: `Announce`."
    26 REASONS        "Atomic commit: `Declined`."
    27 EPOCH_ENDS     "CRDTs: `State`."
    28 FAMILY_SETS    "The node also announces capabilities of its family, from the tables below."
    29 SURVIVAL       "Sagas: `Survived`."
    30 BRIEFINGS      "Shards: `MapCall::Brief`."
    31 HOST           "A host of many groups. Its messages have another format than those of a plain node."
}

// All bits above are in use. But a node talks only to its own family, so a family can reuse the bits of the
// others, together with `FAMILY_SETS`. The numbers of CRDTs are those of services.
table! {
    no_capabilities_of_crdts_collide: Capabilities, of_family;
    8 SHAPES "Changes and states with the shape of their values."
}

table! {
    no_capabilities_of_transactions_collide: Capabilities, of_family;
    8 OTHER_STORES "`OtherStore`, in all three protocols, and the refusal `StoreReplaced`."
}

const fn of_family(number: u32) -> Capabilities {
    FAMILY_SETS.union(Capabilities::bit(number))
}

/// One capability for each family that has any, from among those that all its nodes announce since release 0.1.1.
/// No family may reuse these bits.
const SUPPORTED: Capabilities = DISPUTES.union(ANNOUNCEMENTS).union(EPOCH_ENDS).union(SURVIVAL);

/// Whether a peer that has announced `peer` runs a release before 0.1.1, to which a node with the capabilities `own`
/// cannot adapt its messages. A peer of another family does not count, because an upgrade would not help it.
#[must_use]
pub const fn is_outdated(peer: Capabilities, own: Capabilities) -> bool {
    own.0 & SUPPORTED.0 != 0 && peer.0 & SUPPORTED.0 == 0
}

/// What to tell an operator about a peer that [`is_outdated`], after the peer's id.
pub const OUTDATED: &str = "runs a release of quorate before 0.1.1, or a machine that does not announce its \
                            capabilities: upgrade the whole cluster to 0.1.4 first";

table! {
    no_levels_of_services_collide: u32, core::convert::identity;
    1 RULES_LEVEL        "The limits of sessions are in the log. Replicas compare digests, and use the encoding of the state machine."
    2 UNIQUE_IDS_LEVEL   "The ids of sessions and leases have a random offset."
    3 CHECKS_LEVEL       "Values have a checksum of their layout. Replicas without a digest compare their responses."
}

table! {
    no_levels_of_sagas_collide: u8, core::convert::identity;
    1 ADAPTIVE_LEVEL     "Values are stored with the names of their fields, and a compensatable step can be stuck."
    2 ARCHIVE_LEVEL      "Ended sagas move to an archive, and snapshots come in parts."
    3 CHILDREN_LEVEL     "Sagas have children, and the log has the time at which a hold was lifted."
}

table! {
    no_levels_of_transactions_collide: u8, core::convert::identity;
    1 RECEIPTS_LEVEL     "The log has the receipts of branches."
}

/// The highest level of services.
pub const SERVICE_LEVEL: u32 = CHECKS_LEVEL;
/// From this service level on, a shard group converts the values of a shard that moves to it. The group that
/// the shard leaves also keeps recording which keys expire after it has stopped serving them.
pub const ARRIVAL_LEVEL: u32 = UNIQUE_IDS_LEVEL;
/// If `max_level` is at most this, the operator wants to be able to return to an earlier release. That
/// release knows only version 0 of the event log, so the node does not offer a later version.
pub const LAST_LEVEL_OF_VERSION_0: u32 = RULES_LEVEL;
/// The highest level of sagas. An engine that is not replicated always runs at this level.
pub const SAGA_LEVEL: u8 = CHILDREN_LEVEL;
/// From this level of sagas on, every node that can become leader has the capability [`FORWARDING`].
pub const FORWARDING_LEVEL: u8 = ARCHIVE_LEVEL;
