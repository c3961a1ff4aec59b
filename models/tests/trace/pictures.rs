//! The pictures of the manual, in `docs/pictures`. With `QUORATE_BLESS=1`, these tests draw them again.
//!
//! Four pictures are replays of the traces beside them, so they fail when a protocol no longer behaves as shown. The
//! worlds of locks and shards run all parties in one node, which leaves no arrows to draw. So those two are sketches.

use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate_check::check::Protocol;
use quorate_check::draw::{Delivery, Drawing, Lane, LocalKind, PhaseLabel, PhaseSpan, Row, RowKind};
use quorate_check::trace::load_rules;
use quorate_models::{commit, raft, saga};
use serde_json::Value;

const RED: u16 = 5;
const AMBER: u16 = 45;
const GREEN: u16 = 145;

#[test]
fn the_path_of_a_write() {
    let lanes = [lane("A", "has applied 2"), lane("B", "has applied 2"), lane("C", "has stored 2")];
    let picture = Picture::new("The leader has appended a command as entry 2", lanes);
    picture.replay(&raft::protocol(), "write.jsonl").centred().assert_saved_as("write.svg");
}

#[test]
fn a_change_of_members() {
    let lanes = [lane("A", "voter"), lane("B", "removed"), lane("C", "voter")];
    let picture = Picture::new("The new node C replaces the voter B", lanes);
    picture.replay(&raft::protocol(), "members.jsonl").centred().assert_saved_as("members.svg");
}

#[test]
fn two_phase_commit_with_a_crash() {
    let lanes = [lane("coordinator", "forgets"), lane("Alice", "debits"), lane("Bob", "credits")];
    let picture = Picture::new("The coordinator crashes after its decision", lanes);
    let picture = picture.replay(&commit::protocol(), "commit.jsonl");
    let decided = picture.0.phases.iter().rfind(|span| span.lane == 0).unwrap();
    assert_eq!(decided.upto, picture.0.rows.len(), "the decision remains until the last acknowledgement");
    picture.centred().assert_saved_as("commit.svg");
}

#[test]
fn a_compensated_saga() {
    let lanes = [lane("orchestrator", "Compensated"), lane("service", "no effect remains")];
    let picture = Picture::new("The pivot is refused, so the first step is undone", lanes);
    picture.replay(&saga::protocol(), "compensation.jsonl").assert_saved_as("compensation.svg");
}

#[test]
fn a_lock_with_a_paused_holder() {
    let lanes = [
        lane("client A", "refused"),
        lane("keyspace", "B holds"),
        lane("client B", "has written"),
        lane("resource", "fence: 34"),
    ];
    let [a, keyspace, b, resource] = [0, 1, 2, 3];
    let mut picture = Picture::new("A fencing token stops a holder that has paused", lanes);
    picture.message(a, keyspace, "lock");
    picture.message(keyspace, a, "token 33");
    picture.phase(a, "holds", GREEN);
    picture.message(b, keyspace, "lock: B waits");
    picture.event(a, LocalKind::Request, "its guard is valid");
    picture.phase(a, "paused", AMBER);
    picture.event(keyspace, LocalKind::Timer, "A's lease expires");
    picture.message(keyspace, b, "token 34");
    picture.phase(b, "holds", GREEN);
    picture.message(b, resource, "write with 34: accepted");
    picture.event(a, LocalKind::Request, "resumes");
    picture.phase(a, "stale", RED);
    picture.message(a, resource, "write with 33");
    picture.message(resource, a, "StaleToken: 33 < 34");
    picture.assert_saved_as("lock.svg");
}

#[test]
fn the_move_of_a_shard() {
    let lanes = [
        lane("source", "no keys"),
        lane("mover", "done"),
        lane("destination", "all keys"),
        lane("shard map", "new owner"),
    ];
    let [source, mover, destination, map] = [0, 1, 2, 3];
    let mut picture = Picture::new("At most one group serves a shard while it moves", lanes);
    picture.phase(source, "serves", GREEN);
    picture.message(mover, destination, "Accept");
    picture.phase(destination, "copies", AMBER);
    picture.message(mover, source, "Offer: record written keys");
    picture.message(source, mover, "Export: a chunk");
    picture.message(mover, destination, "Import; repeat 3 and 4");
    picture.message(mover, source, "CatchUp: few keys remain");
    picture.phase(source, "stopped", RED);
    picture.message(source, mover, "Export: the rest");
    picture.message(mover, destination, "Import");
    picture.message(mover, map, "Complete: final");
    picture.message(mover, destination, "Serve");
    picture.phase(destination, "serves", GREEN);
    picture.message(mover, source, "Release: drop the keys");
    picture.message(mover, map, "Forget the move");
    picture.assert_saved_as("shard.svg");
}

/// A drawing whose rows are numbered from 1, so that a page can refer to them.
struct Picture(Drawing);

impl Picture {
    fn new(title: &str, lanes: impl Into<Vec<Lane>>) -> Self {
        Self(Drawing {
            title: title.to_owned(),
            violated: None,
            lanes: lanes.into(),
            rows: Vec::new(),
            phases: Vec::new(),
            undelivered: Vec::new(),
            cycle: None,
        })
    }

    /// Adds the events of a trace. The `says` of an event's first action is its caption. An event without one is omitted.
    fn replay(mut self, protocol: &Protocol, file: &str) -> Self {
        let trace = fs::read_to_string(path_of(file)).unwrap();
        let (_, rules) = load_rules([protocol], &trace).unwrap();
        let replayed = rules.drawing(&trace).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert_eq!(rules.replay_file(&trace).unwrap().violations, []);

        // The header is line 0, so the number of an action is that of its line.
        let lines: Vec<Value> = trace.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let captions: Vec<_> = replayed.rows.iter().map(|row| lines[row.step]["says"].as_str()).collect();
        let shown_before = |row: usize| captions[..row].iter().flatten().count();
        for (mut row, caption) in replayed.rows.into_iter().zip(&captions) {
            let Some(caption) = *caption else { continue };
            match &mut row.kind {
                RowKind::Message { label, sent, .. } => {
                    caption.clone_into(label);
                    *sent = shown_before(*sent);
                }
                RowKind::Local { label, .. } => *label = vec![caption.to_owned()],
            }
            self.push(caption, row.kind);
        }
        for span in replayed.phases {
            let from = shown_before(span.from);
            self.0.phases.push(PhaseSpan { from, upto: shown_before(span.upto), ..span });
        }
        self
    }

    /// Moves the first of three lanes to the middle, so that its arrows cross no other lane.
    fn centred(mut self) -> Self {
        let place_of = [1, 0, 2];
        self.0.lanes.swap(0, 1);
        for row in &mut self.0.rows {
            match &mut row.kind {
                RowKind::Message { from, to, .. } => {
                    *from = place_of[*from];
                    *to = place_of[*to];
                }
                RowKind::Local { lane, .. } => *lane = place_of[*lane],
            }
        }
        for span in &mut self.0.phases {
            span.lane = place_of[span.lane];
        }
        self
    }

    fn message(&mut self, from: usize, to: usize, caption: &str) {
        let sent = self.0.rows.len();
        let label = caption.to_owned();
        self.push(caption, RowKind::Message { from, to, sent, label, delivery: Delivery::Delivered });
    }

    fn event(&mut self, lane: usize, kind: LocalKind, caption: &str) {
        self.push(caption, RowKind::Local { lane, kind, label: vec![caption.to_owned()] });
    }

    /// Begins a phase at the last row. It lasts until the next phase of its lane.
    fn phase(&mut self, lane: usize, label: &str, hue: u16) {
        let row = self.0.rows.len();
        let phase = PhaseLabel { label: label.to_owned(), hue };
        self.0.phases.push(PhaseSpan { lane, from: row, upto: row, phase });
    }

    fn push(&mut self, caption: &str, kind: RowKind) {
        let step = self.0.rows.len() + 1;
        self.0.rows.push(Row { step, text: caption.to_owned(), at_ns: None, kind });
        for lane in 0..self.0.lanes.len() {
            if let Some(current) = self.0.phases.iter_mut().rfind(|span| span.lane == lane) {
                current.upto = step;
            }
        }
    }

    fn assert_saved_as(&self, file: &str) {
        let svg = self.0.svg();
        if env::var_os("QUORATE_BLESS").is_some() {
            fs::write(path_of(file), &svg).unwrap();
        }
        let is_current = fs::read_to_string(path_of(file)).is_ok_and(|saved| saved.lines().eq(svg.lines()));
        assert!(is_current, "{file} is out of date: run this test with QUORATE_BLESS=1, and look at it");
    }
}

fn lane(name: &str, final_state: &str) -> Lane {
    Lane { name: name.to_owned(), state: vec![final_state.to_owned()] }
}

fn path_of(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/pictures").join(file)
}
