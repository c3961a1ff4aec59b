//! Differential tests: seeded concurrent histories give the same values in quorate as in `crdts`, automerge and loro.
//!
//! ```sh
//! bash .ci/run peers
//! ```
//!
//! In each step of a history, one of three replicas makes an edit or merges the state of another. Both libraries must then show the
//! same value at that replica. Each comparison has a control: a similar type with another rule, which must differ.
//!
//! # Deliberate differences
//!
//! | subject | quorate | the peer | so the comparison |
//! |---|---|---|---|
//! | the last writer of a register | a hybrid clock | a number of the caller in `crdts`; a Lamport clock in the others | gives `crdts` the wall time, which rises with each step |
//! | concurrent writes to a key | an `MvRegister` shows all | automerge shows one, and the others on request | requests all |
//! | a map of registers | converges | the map of `crdts` does not: see `tests/divergence.rs` | uses automerge |
//! | concurrent runs of insertions | never interleave | automerge interleaves runs that were typed backwards | uses loro, and automerge as the control |
//!
//! Moves, deltas and the collection of tombstones are not compared.

mod ours;
mod theirs;

use quorate::crdt::{
    AddWinsSet, GCounter, List, LwwMap, LwwRegister, MaxRegister, MvRegister, OrMap, PnCounter, RemoveWinsSet,
};

use ours::Quorate;

const SEEDS: u64 = 200;
const STEPS: u64 = 80;
const REPLICAS: usize = 3;
/// With few keys, concurrent edits often meet.
const KEYS: u64 = 4;

/// One edit, which each type reads in its own way.
#[derive(Clone, Copy, Debug)]
struct Edit {
    /// A removal or a subtraction. A register has neither, and is written.
    is_removal: bool,
    /// Selects a key, or an index of a list.
    place: u64,
    /// No other edit of the history has this value. It is positive, and does not rise with the time.
    value: i64,
    /// The number of the step.
    time: u64,
}

impl Edit {
    fn key(self) -> u64 {
        self.place % KEYS
    }

    /// The edit of a list that has `len` items.
    fn of_list(self, len: usize) -> ListEdit {
        if self.is_removal && len > 0 {
            ListEdit::Remove(self.place as usize % len)
        } else {
            ListEdit::Insert(self.place as usize % (len + 1))
        }
    }
}

enum ListEdit {
    Insert(usize),
    Remove(usize),
}

/// What a reader sees: pairs of a key or an index, and a value. A type with one value has the key 0.
type Contents = Vec<(u64, i64)>;

/// One replica of a data type of any library.
trait Subject {
    fn new(id: u64) -> Self;
    fn edit(&mut self, edit: Edit);
    fn merge(&mut self, other: &mut Self);
    /// In any order.
    fn contents(&self) -> Contents;
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Edit { at: usize, edit: Edit },
    Merge { at: usize, from: usize },
}

/// A random history, after which each replica receives all edits.
fn history(seed: u64) -> Vec<Step> {
    let mut random = oorandom::Rand64::new(seed.into());
    let mut below = |end: u64| random.rand_range(0..end);
    let mut steps = Vec::new();
    for time in 1..=STEPS {
        let at = below(REPLICAS as u64) as usize;
        if below(3) == 0 {
            let distance = 1 + below(REPLICAS as u64 - 1) as usize;
            steps.push(Step::Merge { at, from: (at + distance) % REPLICAS });
        } else {
            let value = (below(1000) * STEPS + time) as i64;
            let edit = Edit { is_removal: below(3) == 0, place: below(1 << 30), value, time };
            steps.push(Step::Edit { at, edit });
        }
    }
    steps.extend((1..REPLICAS).map(|from| Step::Merge { at: 0, from }));
    steps.extend((1..REPLICAS).map(|at| Step::Merge { at, from: 0 }));
    steps
}

/// The contents of the changed replica after each step.
fn run<S: Subject>(steps: &[Step]) -> Vec<Contents> {
    let mut replicas: [S; REPLICAS] = std::array::from_fn(|index| S::new(index as u64 + 1));
    let mut seen = Vec::new();
    for step in steps {
        let (Step::Edit { at, .. } | Step::Merge { at, .. }) = *step;
        match *step {
            Step::Edit { edit, .. } => replicas[at].edit(edit),
            Step::Merge { from, .. } => {
                let [receiver, sender] = replicas.get_disjoint_mut([at, from]).unwrap();
                receiver.merge(sender);
            }
        }
        let mut contents = replicas[at].contents();
        contents.sort_unstable();
        seen.push(contents);
    }
    seen
}

/// Describes the first history in which the two types differ.
fn first_difference<A: Subject, B: Subject>() -> Option<String> {
    (0..SEEDS).find_map(|seed| {
        let steps = history(seed);
        let left = run::<A>(&steps);
        let right = run::<B>(&steps);
        let at = left.iter().zip(&right).position(|(left, right)| left != right)?;
        Some(format!("seed {seed}: {:?} and {:?} after {:?}", left[at], right[at], &steps[..=at]))
    })
}

#[track_caller]
fn assert_agree<A: Subject, B: Subject>() {
    assert_eq!(first_difference::<A, B>(), None);
}

#[track_caller]
fn assert_differ<A: Subject, B: Subject>() {
    assert!(first_difference::<A, B>().is_some(), "the histories do not distinguish the control");
}

/// A planted bug: all replicas write under one id, so that concurrent changes hide each other.
struct OneAuthor<S>(S);

impl<S: Subject> Subject for OneAuthor<S> {
    fn new(_: u64) -> Self {
        Self(S::new(1))
    }

    fn edit(&mut self, edit: Edit) {
        self.0.edit(edit);
    }

    fn merge(&mut self, other: &mut Self) {
        self.0.merge(&mut other.0);
    }

    fn contents(&self) -> Contents {
        self.0.contents()
    }
}

#[test]
fn counters_agree_with_crdts() {
    assert_agree::<Quorate<GCounter>, theirs::GCounter>();
    assert_agree::<Quorate<PnCounter>, theirs::PnCounter>();
    assert_differ::<Quorate<GCounter>, OneAuthor<theirs::GCounter>>();
    assert_differ::<Quorate<PnCounter>, OneAuthor<theirs::PnCounter>>();
}

#[test]
fn sets_agree_with_crdts() {
    assert_agree::<Quorate<AddWinsSet<u64>>, theirs::Set>();
    assert_differ::<Quorate<RemoveWinsSet<u64>>, theirs::Set>();
}

#[test]
fn registers_agree_with_crdts() {
    assert_agree::<Quorate<MvRegister<i64>>, theirs::MvRegister>();
    assert_agree::<Quorate<LwwRegister<i64>>, theirs::LwwRegister>();
    assert_differ::<Quorate<LwwRegister<i64>>, theirs::MvRegister>();
    assert_differ::<Quorate<MaxRegister<i64>>, theirs::LwwRegister>();
}

#[test]
fn maps_agree_with_automerge() {
    assert_agree::<Quorate<OrMap<u64, MvRegister<i64>>>, theirs::AutomergeMap>();
    assert_differ::<Quorate<LwwMap<u64, MvRegister<i64>>>, theirs::AutomergeMap>();
}

#[test]
fn lists_agree_with_loro() {
    assert_agree::<Quorate<List<i64>>, theirs::LoroList>();
    assert_differ::<theirs::AutomergeList, theirs::LoroList>();
}
