//! The calls between nodes for reports, repairs and backups, and their answers.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::raft::{Index, Position, Term};
use quorate::sharding::{Epoch, Obstacle};
use quorate::wire::Encoding;
use quorate_core::internal::replicated::{HostSpace, Parcel};
use quorate_core::internal::sharding::{
    Answer, BackupCall, Briefing, Call, Hindrance, MapCall, NodeReport, Note, Objection, Paused, Progress,
    Request,
};
use serde_json::json;

use super::pinned;
use crate::pure::key;

const NODE: NodeId = NodeId(3);
const OTHER: NodeId = NodeId(4);
const GROUP: GroupId = GroupId(5);
const DELAY: Duration = Duration::from_secs(900);

fn pin_notes(name: &str, notes: impl Iterator<Item = Note>) {
    let encoded: Vec<_> = notes.map(|note| note.encode(u32::MAX).unwrap()).collect();
    for bytes in pinned(name, Encoding::Postcard, &encoded) {
        let note: Note = quorate::wire::decode(&bytes).unwrap();
        assert_eq!(note.encode(u32::MAX).unwrap(), bytes, "{note:?}");
    }
}

#[test]
fn the_calls_of_operations_are_stable() {
    let report = NodeReport {
        epoch: Epoch(6),
        space: Some(HostSpace::new(1000, 9000, 300, 20)),
        is_disk_failing: true,
        unreachable: [OTHER].into(),
        led: [GROUP].into(),
    };
    let obstacles = [
        Obstacle::TooLarge,
        Obstacle::DiskFull(NODE),
        Obstacle::Behind,
        Obstacle::NoAnswer,
        Obstacle::NoDestination,
    ];
    let mut calls = vec![
        Call::Map(MapCall::Report(report)),
        Call::Map(MapCall::Pause),
        Call::Map(MapCall::Resume),
        Call::Map(MapCall::Operate(Request::SetRepairDelay(Some(DELAY)))),
        Call::Map(MapCall::Operate(Request::SetMaintenance(NODE, true))),
        Call::Relay(NODE, MapCall::Progress),
        Call::Relayed(OTHER, MapCall::Progress),
        Call::Backup(7, BackupCall::Capture(GROUP)),
        Call::Backup(7, BackupCall::Fetch(GROUP, 8)),
        Call::Backup(7, BackupCall::Renew),
        Call::Backup(7, BackupCall::End),
    ];
    calls.extend(obstacles.map(|obstacle| Call::Map(MapCall::Obstructed(GROUP, obstacle))));
    pin_notes("operations-calls", calls.into_iter().map(|call| Note::Call(9, call)));
}

#[test]
fn the_notes_of_relayed_letters_are_stable() {
    let parcel: Parcel =
        quorate::wire::decode(include_bytes!("../../../../data/golden/parcel-letters.bin")).unwrap();
    pin_notes(
        "relayed-letters",
        [Note::Relay(NODE, parcel.clone()), Note::Relayed(OTHER, parcel)].into_iter(),
    );
}

#[test]
fn the_notes_about_survivors_are_stable() {
    let call = Call::Survivor(7, GROUP);
    let answer = Answer::Survivor(Position { term: Term(2), index: Index(8) }, Some(DELAY));
    pin_notes("survivors", [Note::Call(9, call), Note::Outcome(9, Ok(answer))].into_iter());
}

#[test]
fn briefings_are_stable() {
    let fields = json!({
        "stamp": [2, DELAY], "voters": 5, "silences": { "3": DELAY / 2 },
        "records": { "4": { "failed": DELAY / 3, "sound": DELAY / 4 } }, "leaderless": [6],
    });
    let briefing: Briefing = serde_json::from_value(fields).unwrap();
    let call = Call::Map(MapCall::Brief(NodeReport::default(), Box::new(briefing.clone())));
    pin_notes(
        "briefings",
        [Note::Call(9, call), Note::Outcome(9, Ok(Answer::Briefing(briefing)))].into_iter(),
    );
}

/// `Progress` has no constructor.
fn progress() -> Progress {
    let fields = json!({
        "epoch": 1, "shards": 2, "moves": 3, "planned": 4,
        "leaving": [5], "silent": [6], "down": [7], "halted": [[8, 9]],
        "shortfalls": [{ "NoMajority": { "group": 10 } }],
        "obstacles": [[11, "Behind"]],
    });
    serde_json::from_value(fields).unwrap()
}

#[test]
fn the_answers_of_operations_are_stable() {
    let hindrances = vec![
        Hindrance::MissingFounder(NODE),
        Hindrance::HungDisk(NODE),
        Hindrance::BrokenLink(NODE, OTHER),
        Hindrance::Probation(NODE),
        Hindrance::Unreliable(NODE),
        Hindrance::Maintenance(NODE),
        Hindrance::LowSpace(NODE),
        Hindrance::DiskFull(NODE),
        Hindrance::NoLeader(GROUP),
        Hindrance::NoDestination(GROUP),
        Hindrance::Lost(GROUP),
        Hindrance::NotRestored,
        Hindrance::Paused(NODE),
        Hindrance::Indivisible(key("heavy")),
    ];
    let answers = [
        Answer::Noted,
        Answer::Explained(progress(), hindrances),
        Answer::Operated(Err(Objection::Outdated(NODE))),
        Answer::Operated(Err(Objection::DelayTooShort(DELAY))),
        Answer::Paused(Ok(Paused { epoch: Epoch(6), lightest: vec![NODE, OTHER] })),
        Answer::Paused(Err(Objection::Busy(NODE))),
        Answer::Captured(Ok(())),
        Answer::Captured(Err(Obstacle::Archive)),
    ];
    pin_notes("operations-answers", answers.into_iter().map(|answer| Note::Outcome(9, Ok(answer))));
}
