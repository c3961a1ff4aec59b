//! quorate's list beside those of automerge and loro: the same edits, in one process and one thread.
//!
//! ```sh
//! cargo run --profile bench --manifest-path benches/crdts/Cargo.toml --features lists --bin lists
//! ```
//!
//! The libraries take turns for some rounds, and the fastest round of each counts. Each edit is a change of its own. Loro uses its
//! movable list; there are no moves, because automerge has none. Both peers retain their whole history, and quorate does not.
//! A library may defer the work of loading, so that is timed up to three points: its return, the first read of all values, and
//! the first edit after that. Merging starts from bytes, and ends when all values have been read.

use std::hint::black_box;

use automerge::transaction::Transactable as _;
use automerge::{AutoCommit, ObjId, ObjType, ROOT, ReadDoc as _};
use harness::cpu_time;
use loro::{ExportMode, LoroDoc, LoroMovableList};
use quorate::clock::Epoch;
use quorate::crdt::{Crdt, List, Replica};
use quorate::id::NodeId;

const EDITS: usize = 100_000;
const ROUNDS: usize = 3;

#[derive(Clone, Copy)]
enum Edit {
    Insert(usize, i64),
    Remove(usize),
}

trait Library: Sized {
    fn new() -> Self;
    /// Another replica with the saved state.
    fn load(bytes: &[u8]) -> Self;
    fn edit(&mut self, edit: Edit);
    fn save(&mut self) -> Vec<u8>;
    fn merge(&mut self, saved: &[u8]);
    fn values(&self) -> Vec<i64>;
}

struct Quorate(Crdt<List<i64>>, Replica);

impl Library for Quorate {
    fn new() -> Self {
        Self(Crdt::default(), Replica::new(NodeId(1), Epoch(u64::MAX)))
    }

    fn load(bytes: &[u8]) -> Self {
        Self(Crdt::from_saved(bytes).unwrap(), Replica::new(NodeId(2), Epoch(u64::MAX)))
    }

    fn edit(&mut self, edit: Edit) {
        let op = match edit {
            Edit::Insert(index, value) => self.0.insert_op(index, value),
            Edit::Remove(index) => self.0.remove_op(index),
        };
        black_box(&self.0.apply(&mut self.1, op.unwrap()).unwrap());
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.save().unwrap()
    }

    fn merge(&mut self, saved: &[u8]) {
        self.0.merge(&Crdt::from_saved(saved).unwrap()).unwrap();
    }

    fn values(&self) -> Vec<i64> {
        self.0.iter().copied().collect()
    }
}

struct Automerge(AutoCommit, ObjId);

impl Library for Automerge {
    fn new() -> Self {
        let mut doc = AutoCommit::new();
        let list = doc.put_object(ROOT, "list", ObjType::List).unwrap();
        Self(doc, list)
    }

    fn load(bytes: &[u8]) -> Self {
        let doc = AutoCommit::load(bytes).unwrap();
        let list = doc.get(ROOT, "list").unwrap().unwrap().1;
        Self(doc, list)
    }

    fn edit(&mut self, edit: Edit) {
        match edit {
            Edit::Insert(index, value) => self.0.insert(&self.1, index, value).unwrap(),
            Edit::Remove(index) => self.0.delete(&self.1, index).unwrap(),
        }
        self.0.commit();
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.save()
    }

    fn merge(&mut self, saved: &[u8]) {
        self.0.load_incremental(saved).unwrap();
    }

    fn values(&self) -> Vec<i64> {
        self.0.values(&self.1).map(|(value, _)| value.as_i64().unwrap()).collect()
    }
}

struct Loro(LoroDoc, LoroMovableList);

impl Library for Loro {
    fn new() -> Self {
        let doc = LoroDoc::new();
        let list = doc.get_movable_list("list");
        Self(doc, list)
    }

    fn load(bytes: &[u8]) -> Self {
        let mut loaded = Self::new();
        loaded.merge(bytes);
        loaded
    }

    fn edit(&mut self, edit: Edit) {
        match edit {
            Edit::Insert(index, value) => self.1.insert(index, value).unwrap(),
            Edit::Remove(index) => self.1.delete(index, 1).unwrap(),
        }
        self.0.commit();
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.export(ExportMode::Snapshot).unwrap()
    }

    fn merge(&mut self, saved: &[u8]) {
        self.0.import(saved).unwrap();
    }

    fn values(&self) -> Vec<i64> {
        self.1.to_vec().into_iter().map(|value| value.into_i64().unwrap()).collect()
    }
}

/// Edits at a cursor that jumps to a random index before one edit in `run`. One in five removes the item before the cursor.
fn edits(run: usize) -> Vec<Edit> {
    let (mut dice, mut len, mut cursor) = (1u64, 0, 0);
    let mut draw = |below: usize| {
        dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (dice >> 33) as usize % below
    };
    let edit = |_| {
        if draw(run) == 0 {
            cursor = draw(len + 1);
        }
        if cursor > 0 && draw(5) == 0 {
            (len, cursor) = (len - 1, cursor - 1);
            return Edit::Remove(cursor);
        }
        (len, cursor) = (len + 1, cursor + 1);
        Edit::Insert(cursor - 1, draw(60) as i64)
    };
    (0..EDITS).map(edit).collect()
}

const LINES: [&str; 7] = [
    "all edits, ms",
    "save, ms",
    "load, ms",
    "load, read, ms",
    "load, read, edit, ms",
    "merge two halves, ms",
    "saved size, kB",
];

fn millis(work: impl FnOnce()) -> f64 {
    cpu_time(work).as_secs_f64() * 1e3
}

/// The measurements in the order of [`LINES`], and the values after all edits.
fn round<L: Library>(edits: &[Edit]) -> ([f64; 7], Vec<i64>) {
    let (mut list, mut saved, mut loaded) = (L::new(), Vec::new(), L::new());
    let edit = millis(|| edits.iter().for_each(|edit| list.edit(*edit)));
    let save = millis(|| saved = list.save());
    let mut values = Vec::new();
    let load = millis(|| loaded = L::load(&saved));
    let read = load + millis(|| values = loaded.values());
    let resume = read + millis(|| loaded.edit(Edit::Insert(values.len() / 2, 0)));
    assert_eq!(values, list.values());

    let mut here = L::new();
    let mut there = L::load(&here.save());
    for edit in &edits[..EDITS / 2] {
        here.edit(*edit);
        there.edit(*edit);
    }
    let (half, each, mut both) = (there.save(), here.values().len(), 0);
    let merge = millis(|| {
        here.merge(&half);
        both = here.values().len();
    });
    assert_eq!(both, 2 * each);
    ([edit, save, load, read, resume, merge, saved.len() as f64 / 1e3], values)
}

fn main() {
    for (name, run) in [("100,000 edits in runs of 20", 20), ("100,000 edits at random", 1)] {
        let (edits, mut best) = (edits(run), [[f64::MAX; LINES.len()]; 3]);
        for _ in 0..ROUNDS {
            let rounds = [round::<Quorate>(&edits), round::<Automerge>(&edits), round::<Loro>(&edits)];
            for (best, (round, values)) in best.iter_mut().zip(&rounds) {
                assert!(*values == rounds[0].1, "the lists differ");
                best.iter_mut().zip(round).for_each(|(best, value)| *best = best.min(*value));
            }
        }
        println!("{name:<30} {:>12} {:>12} {:>12}", "quorate", "automerge", "loro");
        for (at, line) in LINES.iter().enumerate() {
            let [ours, automerge, loro] = best.map(|round| round[at]);
            println!("{line:<30} {ours:>12.1} {automerge:>12.1} {loro:>12.1}");
        }
    }
}
