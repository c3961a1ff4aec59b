//! The commands of a keyspace in the log, and its responses and parts in snapshots.

use std::time::Duration;

use quorate::coordination::keyspace::{
    Command, Compare, Delete, Get, KeyRange, Keyspace, KeyspaceError, KeyspaceLimits, LeaseId, Operand, Put,
    Relation, Revision, SortBy, SortOrder, Txn,
};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_core::internal::hidden::keyspace::KeyspacePart;

use super::same_values;

const LEASE: LeaseId = LeaseId(300);
const TTL: Duration = Duration::from_millis(2500);

fn commands() -> Vec<Command> {
    let mut filtered = Get::prefix("a").at(Revision(2)).limit(7).keys_only().max_create(Revision(9));
    (filtered.min_create, filtered.min_mod, filtered.max_mod) =
        (Some(Revision(1)), Some(Revision(2)), Some(Revision(8)));
    let mut nested = Txn::new().then(filtered).otherwise(Get::new("b").count_only());
    for field in [SortBy::Key, SortBy::Version, SortBy::Create, SortBy::Mod, SortBy::Value] {
        nested = nested.otherwise(Get::new("a").sort(field, SortOrder::Descending));
    }
    let mut keep_value = Put::new("a", "");
    keep_value.ignore_value = true;
    let txn = Txn::new()
        .when(Compare::new("a", Relation::NotEqual, Operand::Version(5)))
        .when(Compare::new("a", Relation::Less, Operand::Mod(Revision(300))))
        .when(Compare::new("a", Relation::Equal, Operand::Lease(Some(LEASE))))
        .when(Compare::exists("a"))
        .when(Compare::value("a", "1"))
        .then(keep_value)
        .then(nested)
        .otherwise(Delete::new(KeyRange::between("a", "c")));
    vec![
        Command::Grant { id: Some(LEASE), ttl: TTL },
        Put::new("a", "1").lease(LEASE).into(),
        Put::new("b", "2").into(),
        Put::new("b", "3").lease(LEASE).with_previous().into(),
        txn.into(),
        Delete::new("a").with_previous().into(),
        Command::Renew(vec![LEASE, LeaseId(1)]),
        Command::Revoke(LeaseId(1)),
        Command::Compact(Revision(5)),
        Command::SetLimits(KeyspaceLimits::default()),
    ]
}

#[test]
fn keyspace_commands_responses_and_snapshots() {
    let mut keyspace = Keyspace::default();
    let responses: Vec<_> = commands().into_iter().map(|command| keyspace.apply(Index(1), command)).collect();
    same_values("keyspace", &[("commands", commands())]);
    same_values("keyspace", &[("responses", responses)]);

    keyspace.advance(Index(2), TTL);
    keyspace.advance(Index(3), Duration::from_secs(1));
    let parts: Vec<KeyspacePart> = keyspace.snapshot().collect();
    keyspace.index_jumped(Index(3), Index(70_000));
    same_values("keyspace", &[("snapshot", parts), ("restored", keyspace.snapshot().collect())]);
    same_values("keyspace", &[("digest", keyspace.digest())]);
}

#[test]
fn keyspace_errors() {
    let errors = vec![
        KeyspaceError::EmptyKey,
        KeyspaceError::ValueProvided,
        KeyspaceError::LeaseProvided,
        KeyspaceError::KeyNotFound,
        KeyspaceError::DuplicateKey { key: b"a".to_vec() },
        KeyspaceError::TooManyOps { max: 128 },
        KeyspaceError::TooManyKeys { keys: 300, max: 2 },
        KeyspaceError::Compacted { requested: Revision(1), compacted: Revision(300) },
        KeyspaceError::FutureRevision { requested: Revision(300), current: Revision(1) },
        KeyspaceError::LeaseNotFound(LEASE),
        KeyspaceError::LeaseExists(LEASE),
        KeyspaceError::TtlTooLarge { ttl: TTL, max: Duration::ZERO },
        KeyspaceError::NoSpace { bytes: 300, max: 1 },
        KeyspaceError::NotReadOnly,
        KeyspaceError::InvalidMaxTxnOps(0),
    ];
    same_values("keyspace", &[("errors", errors)]);
}
