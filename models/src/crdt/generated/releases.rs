//! An older release retains, joins and forwards the fields and the variants that it cannot read.
//!
//! The reference is a *twin*: a replica of the newer release that joins the same changes.

use quorate::crdt::{Crdt, Delta, Document, MapOp, OrMap, Replica, SetOp};

use super::{Dice, Generator, Run, encoded, entries, received, replicas, sometimes};
use crate::crdt::indexed::IndexOp;

macro_rules! release {
    ($name:ident, variants: [$($variant:tt)*], fields: [$($field:tt)*]) => {
        mod $name {
            use quorate::crdt::{AddWinsSet, Fields, GCounter, LwwRegister, MaxRegister, OrMap};
            use crate::crdt::indexed::{IndexedList};

            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
            pub(super) enum Stage {
                Open(u8),
                $($variant)*
            }

            #[derive(Clone, Debug, Default, PartialEq, Fields)]
            pub(super) struct Task {
                pub(super) stage: LwwRegister<Stage>,
                pub(super) furthest: MaxRegister<Stage>,
                pub(super) log: IndexedList<Stage>,
                pub(super) visits: OrMap<Stage, GCounter>,
                pub(super) seen: AddWinsSet<Stage>,
                $($field)*
            }
        }
    };
}

release!(old, variants: [], fields: []);
release!(new, variants: [Archived(u8)], fields: [pub(super) board: quorate::crdt::Document<super::Board>]);

use super::board::{Board, BoardOp};

type Newer = Crdt<OrMap<usize, Document<new::Task>>>;
type Older = Crdt<OrMap<usize, Document<old::Task>>>;
type NewerOp = MapOp<usize, new::TaskOp>;

const STEPS: usize = 30;
/// The bytes of these keys are not in the order of the numbers.
const KEYS: [usize; 3] = [1, 129, 256];

const HIDDEN: &str = "an older release appends behind an unknown item";

pub(super) const RELEASES: Generator = Generator {
    claim: "an older release has the same bytes as a newer one, and reads all that it knows",
    must_reach: &[HIDDEN],
    run: |run| sometimes(run, 2, STEPS, compare_releases),
};

fn edit(dice: &mut Dice, keys: &[usize]) -> NewerOp {
    let number = dice.pick(&[0, 1, 200]);
    let stage = dice.pick(&[new::Stage::Open(number), new::Stage::Archived(number)]);
    let inner = dice.pick(&KEYS);
    let op = match dice.roll(0..=15) {
        0 => return MapOp::Remove(dice.pick(keys)),
        1 | 2 => new::TaskOp::Stage(stage),
        3 => new::TaskOp::Furthest(stage),
        4 | 5 => new::TaskOp::Log(IndexOp::Push(stage)),
        6 => new::TaskOp::Log(dice.pick(&[IndexOp::Remove(0), IndexOp::Move { from: 0, to: 1 }])),
        7 => new::TaskOp::Visits(MapOp::Update(stage, 1)),
        8 => new::TaskOp::Visits(MapOp::Remove(stage)),
        9 | 10 => new::TaskOp::Seen(dice.pick(&[SetOp::Add(stage), SetOp::Add(stage), SetOp::Remove(stage)])),
        11 => new::TaskOp::Board(BoardOp::Views(dice.pick(&[MapOp::Update(inner, 1), MapOp::Remove(inner)]))),
        12 => new::TaskOp::Board(BoardOp::Tags(dice.pick(&[SetOp::Add(inner), SetOp::Remove(inner)]))),
        13 => new::TaskOp::Board(BoardOp::Lists(MapOp::Remove(inner))),
        _ => new::TaskOp::Board(BoardOp::Lists(MapOp::Update(inner, IndexOp::Push(1)))),
    };
    MapOp::Update(dice.pick(keys), op)
}

fn compare_releases(dice: &mut Dice, run: &mut Run) {
    let keys = &KEYS[..1 + dice.index(3)];
    let [mut ann, mut bob, mut veteran] = replicas();
    let mut newer = <[Newer; 2]>::default();
    let mut older = Older::default();
    let mut twin = Newer::default();
    let mut deltas = Vec::new();
    for step in 0..STEPS {
        for (state, author) in newer.iter_mut().zip([&mut ann, &mut bob]) {
            author.set_wall_time((step + dice.index(3)) as u64);
            // Several equal operations make a run, which is packed.
            let op = edit(dice, keys);
            deltas.extend(state.apply_all(author, vec![op; dice.pick(&[1, 1, 1, 9])]));
        }
        match dice.roll(0..=7) {
            0..=2 => write_as_older(&mut older, &mut twin, &mut veteran, dice.pick(keys), dice, run),
            3 => {
                let mut merged = newer[0].clone();
                merged.merge(&twin).unwrap();
                newer[0].join_patch(&received(&older.patch(newer[0].seen()).packed())).unwrap();
                assert!(newer[0] == merged, "a patch of the older release lacks nothing");
            }
            4 => assert_eq!(
                older.merge_reporting(&received(&newer[1])).unwrap(),
                twin.merge_reporting(&newer[1]).unwrap()
            ),
            _ => {}
        }
        if deltas.len() > 4 {
            let mut older_group = Delta::default();
            let mut group = Delta::default();
            for delta in (0..2).filter_map(|_| dice.take(&mut deltas)) {
                older_group.join(&received(&delta.packed()));
                group.join(&delta);
            }
            assert_eq!(older.join_reporting(&older_group), twin.join_reporting(&group), "the changed keys");
        }
        compare(&older, &twin);
    }

    for state in &newer {
        older.merge(&received(state)).unwrap();
        twin.merge(state).unwrap();
    }
    let before = logs(&twin);
    for _ in 0..3 {
        let stable = older.seen().clone();
        twin.join(&received(&older.collect(&mut veteran, &stable).unwrap()));
    }
    assert_eq!(logs(&twin), before, "a collection retains the places of unknown items");
    assert!(
        Newer::from_saved(&older.save().unwrap()) == Ok(twin),
        "a save of the older release lacks nothing"
    );
}

fn logs(state: &Newer) -> Vec<Vec<new::Stage>> {
    state.iter().map(|(_, task)| task.log.iter().copied().collect()).collect()
}

/// The older release makes a change, which must have the same effect in the newer one.
fn write_as_older(
    older: &mut Older,
    twin: &mut Newer,
    author: &mut Replica,
    key: usize,
    dice: &mut Dice,
    run: &mut Run,
) {
    let before = twin.get(&key).cloned().unwrap_or_default();
    let mut apply = |ops: Vec<MapOp<usize, old::TaskOp>>| {
        older.apply_all(author, ops).into_iter().for_each(|delta| _ = twin.join(&received(&delta)));
        twin.get(&key).cloned()
    };
    let update = |op| MapOp::Update(key, op);
    let written = old::Stage::Open(7);
    let read = new::Stage::Open(7);
    match dice.roll(0..=5) {
        0 => {
            // Only a counter that the older release can read makes it refuse the removal.
            let has_count = before.visits.iter().any(|(stage, _)| known(stage).is_some());
            let remains = apply(vec![MapOp::Remove(key)]).is_some();
            assert_eq!(remains, has_count, "a removal takes the unknown entries too, but no known count");
        }
        1 => {
            let task = apply(vec![update(old::TaskOp::Stage(written))]).unwrap();
            assert_eq!(task.stage.value(), Some(&read), "a write replaces an unknown value");
            assert!(task.stage.written_at() > before.stage.written_at(), "a write follows what it replaces");
        }
        2 => {
            let task = apply(vec![update(old::TaskOp::Furthest(written))]).unwrap();
            assert!(task.furthest.value() >= before.furthest.value().max(Some(&read)), "a maximum remains");
        }
        3 => {
            // The refusal undoes the removal, which the comparison of the bytes shows.
            apply(vec![MapOp::Remove(key), update(old::TaskOp::Log(IndexOp::Remove(0)))]);
        }
        _ => {
            let task = apply(vec![update(old::TaskOp::Log(IndexOp::Push(written)))]).unwrap();
            assert!(task.log.iter().eq(before.log.iter().chain([&read])), "a push overtakes no unknown item");
            if matches!(before.log.iter().next_back(), Some(new::Stage::Archived(_))) {
                run.reach(HIDDEN);
            }
        }
    }
}

const fn known(stage: &new::Stage) -> Option<old::Stage> {
    match *stage {
        new::Stage::Open(number) => Some(old::Stage::Open(number)),
        new::Stage::Archived(_) => None,
    }
}

fn compare(older: &Older, twin: &Newer) {
    assert!(encoded(older) == encoded(twin), "both releases have the same bytes");
    assert_eq!((older.len(), entries(&**older)), (twin.len(), entries(&**twin)), "the keys, and the entries");
    let mut has_unknown = false;
    for (key, whole) in twin.iter() {
        let task = older.get(key).expect("a record with only unknown entries exists");
        assert_eq!(task.stage.value().copied(), whole.stage.value().and_then(known));
        assert!(task.seen.iter().copied().eq(whole.seen.iter().filter_map(known)), "the known elements");
        assert!(task.log.iter().copied().eq(whole.log.iter().filter_map(known)), "the known items");
        let visits = whole.visits.iter().filter_map(|(stage, count)| Some((known(stage)?, count.value())));
        assert!(
            task.visits.iter().map(|(stage, count)| (*stage, count.value())).eq(visits),
            "the known keys"
        );
        let has_unknown_maximum = whole.furthest.value().is_some_and(|stage| known(stage).is_none());
        // While a delta is missing, the twin hides an overwritten value, which the older release still counts as unknown.
        assert!(task.furthest.has_unknown_value() || !has_unknown_maximum, "an unknown maximum is reported");
        assert_eq!(task.unknown_fields().eq(["board"]), entries(&whole.board) > 0);
        has_unknown |=
            has_unknown_maximum || task.log.len() < whole.log.len() || task.seen.len() < whole.seen.len();
    }
    assert!(
        (older.has_unknown_values() || !has_unknown) && !twin.has_unknown_values(),
        "unknown values are reported"
    );
}
