//! Stored and sent bytes, pinned in `tests/data/golden/sharding`. With `QUORATE_BLESS=1`, a missing file is written.

mod calls;

use std::path::Path;

use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::{Data, SessionId, StateMachine};
use quorate::sharding::{
    Change, Epoch, Group, KeyRange, MapCommand, MapError, MapResponse, Measure, MoveId, MovePhase, Refusal,
    ShardMap,
};
use quorate::wire::Encoding;

use crate::pure::{A, B, C, Shards, Texts, founded, key, number};

/// Compares the bytes of `value` with the file, and returns what the file decodes to.
fn pinned<T: Data>(name: &str, encoding: Encoding, value: &T) -> T {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../data/golden/sharding/{name}.bin"));
    let bytes = encoding.encode(value).unwrap();
    if !path.exists() && std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(&path, &bytes).unwrap();
    }
    let golden = std::fs::read(path).unwrap();
    assert_eq!(bytes, golden, "{name}: the encoding has changed");
    Encoding::decode(&golden).unwrap()
}

fn restored<S: StateMachine>(parts: Vec<<S::Snapshot as IntoIterator>::Item>) -> S {
    let mut state = S::default();
    parts.into_iter().for_each(|part| state.restore(part));
    state
}

/// A complete move in pieces and an undone one. Returns both groups after each call as well.
fn history() -> (Shards, Vec<Group<Texts>>) {
    let (mut shards, mut states) = (founded(), Vec::new());
    shards.limit(A, |limits| limits.max_dropped_keys = 2);
    shards.write(A, "a", "one", number(5, 3, 2)).unwrap();
    shards.write(A, "b", "two", number(6, 4, 1)).unwrap();
    let mut mover = shards.begin("a", B).chunk_bytes(100).piece_bytes(30);
    for call in 0.. {
        if [4, 9].contains(&call) {
            _ = shards.write(A, "a", "+", number(5, call, 3));
        }
        states.extend([A, B].map(|id| shards.group(id).clone()));
        if !shards.step(&mut mover) {
            break;
        }
    }
    shards.write(A, "a", "late", None).unwrap_err();
    let mut mover = shards.begin("a", C);
    shards.step(&mut mover);
    shards.change(Change::Undo(MoveId(shards.layout().epoch().0))).unwrap();
    shards.finish(&mut shards.mover());
    (shards, states)
}

fn check_groups(suffix: &str, encoding: Encoding) {
    let (mut shards, states) = history();
    let mut groups = [(); 3].map(|()| Group::<Texts>::default());
    for (id, command, response) in pinned(&format!("group-log{suffix}"), encoding, &shards.log) {
        assert_eq!(groups[id.0 as usize - 1].apply(Index(1), command), response);
    }
    assert_eq!(groups, [A, B, C].map(|id| shards.group(id).clone()));
    let snapshots = Vec::from_iter(states.iter().map(|group| Vec::from_iter(group.snapshot())));
    let snapshots = pinned(&format!("group-snapshots{suffix}"), encoding, &snapshots);
    assert!(snapshots.into_iter().map(restored::<Group<Texts>>).eq(states));
}

#[test]
fn logs_and_snapshots_of_groups_are_stable() {
    check_groups("", Encoding::Postcard);
    #[cfg(feature = "cbor")]
    check_groups("-cbor", Encoding::SelfDescribing);
}

#[test]
fn the_snapshot_and_the_answers_of_the_map_are_stable() {
    let (mut shards, node) = (history().0, NodeId(3));
    let changes = [
        Change::SetDown { node, is_down: true },
        Change::SetDraining { node: NodeId(2), is_draining: true },
        Change::SetLeader { group: C, leader: node },
        Change::RetireGroup(C),
        Change::RemoveNode(node),
        Change::SetBalancing(false),
        Change::SetVoters(vec![NodeId(1)]),
        Change::Split { at: key("m") },
        Change::Merge { at: key("m") },
        Change::Report { group: B, shards: vec![(KeyRange::all(), Measure::new(2, 9, Some(key("b"))))] },
        Change::Move { range: KeyRange::all(), from: B, to: A },
    ];
    let id = MoveId(changes.into_iter().map(|change| shards.change(change).unwrap()).last().unwrap().0);
    shards.change(Change::Complete(id)).and_then(|_| shards.change(Change::Free(id))).unwrap();
    shards.map.apply(Index(1), MapCommand::OpenSession);
    // The snapshot has the recent changes, and so every kind of change.
    let parts = pinned("map-snapshot", Encoding::Postcard, &Vec::from_iter(shards.map.snapshot()));
    assert_eq!(restored::<ShardMap>(parts), shards.map);
    let others = (
        [MapCommand::Change(Change::Undo(id)), MapCommand::OpenSession],
        [MapResponse::Changed(Ok(Epoch(4))), MapResponse::Opened(SessionId(5))],
        [MapError::NoMove(id), MapError::WrongPhase(id, MovePhase::Undone), MapError::OtherDisk(node)],
        [
            Refusal::Paused,
            Refusal::NoKey,
            Refusal::SessionExpired,
            Refusal::Acknowledged,
            Refusal::ResponseNotRetained,
        ],
        [shards.map.query(Epoch(id.0)), shards.layout().clone().into()],
    );
    assert_eq!(pinned("messages", Encoding::Postcard, &others), others);
}

#[test]
fn the_settings_of_repairs_are_stable() {
    let mut shards = founded();
    shards.change(Change::SetRepairDelay(Some(std::time::Duration::from_secs(900)))).unwrap();
    shards.change(Change::SetMaintenance { node: NodeId(2), is_on: true }).unwrap();
    let parts = pinned("map-snapshot-repairs", Encoding::Postcard, &Vec::from_iter(shards.map.snapshot()));
    assert_eq!(restored::<ShardMap>(parts), shards.map);
}

#[test]
fn a_bypassed_move_is_stable() {
    let mut shards = founded();
    crate::sources::lose_destination(&mut shards);
    let id = shards.layout().moves().next().unwrap().id;
    shards.change(Change::Bypass(id)).unwrap();
    let parts = pinned("map-snapshot-bypass", Encoding::Postcard, &Vec::from_iter(shards.map.snapshot()));
    assert_eq!(restored::<ShardMap>(parts), shards.map);
}
