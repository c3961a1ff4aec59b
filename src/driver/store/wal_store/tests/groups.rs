//! Tests the store of a host by comparing it with an in-memory model of each group.

mod faults;
mod space;

use std::collections::BTreeSet;

use super::crashes::{load, save};
use super::*;

/// Sizes at which a segment holds about eight writes, and a snapshot entry is too large to count as a small
/// extent.
const TINY: Sizes = Sizes { file_bytes: 600, extent_bytes: 1600, reserve_bytes: 100 };
/// Tests that compare the store's content use only group ids below this.
const IDS: u32 = 40;

#[derive(Clone)]
enum Step {
    Create(u32, Batch),
    Write(u32, Batch),
    Remove(u32),
}

/// The content of each live group, and the removed ids.
type Groups = (BTreeMap<u32, Content>, BTreeSet<u32>);

fn encode(steps: &[Step]) -> Vec<GroupBatch> {
    let encode = |step: &Step| match step {
        Step::Create(group, records) => GroupBatch::create(GroupId(*group), records).unwrap(),
        Step::Write(group, records) => GroupBatch::write(GroupId(*group), records).unwrap(),
        Step::Remove(group) => GroupBatch::remove(GroupId(*group)),
    };
    steps.iter().map(encode).collect()
}

fn write(store: &mut GroupStore, steps: &[Step]) -> Result<(), StoreError> {
    store.write(&encode(steps)).map(|refused| assert!(refused.is_empty(), "{refused:?}"))
}

fn create_host(sizes: Sizes) -> Simulated {
    let volume = Simulated::default();
    GroupStore::create_on(volume.boxed(), sizes, IDENTITY, &[]).unwrap();
    volume.after_kill()
}

fn open_host(volume: &Simulated) -> Result<GroupStore, StoreError> {
    GroupStore::open_on(volume.boxed(), TINY, IDENTITY)
}

fn try_groups(store: &GroupStore) -> Result<Groups, RecoverError> {
    let live = store.groups().map(|group| Ok((group.0, content(&store.view(group).unwrap())?)));
    let removed = (0..IDS).filter(|group| store.state(GroupId(*group)) == GroupState::Removed);
    Ok((live.collect::<Result<_, RecoverError>>()?, removed.collect()))
}

fn groups(store: &GroupStore) -> Groups {
    try_groups(store).unwrap()
}

#[derive(Default)]
struct Model {
    images: BTreeMap<u32, Image<String, String>>,
    removed: BTreeSet<u32>,
    /// The next index of log 0 of each group, and the last discarded one.
    bounds: BTreeMap<u32, (u64, u64)>,
}

impl Model {
    fn apply(&mut self, step: &Step) {
        match step {
            Step::Create(group, records) | Step::Write(group, records) => {
                let image = self.images.entry(*group).or_default();
                records.iter().for_each(|record| image.apply(record.clone()).unwrap());
            }
            Step::Remove(group) => {
                self.images.remove(group);
                self.removed.insert(*group);
            }
        }
    }

    fn groups(&self) -> Groups {
        (self.images.iter().map(|(id, image)| (*id, content(image).unwrap())).collect(), self.removed.clone())
    }

    /// Generates a random step that the store will accept. Group 0 stays idle after its creation. Each value
    /// contains `text`.
    fn draw(&mut self, rng: &mut Rng, text: &str) -> Step {
        let created = u32::try_from(self.bounds.len()).unwrap();
        if self.images.len() < 4 {
            self.bounds.insert(created, (3, 0));
            return Step::Create(created, vec![put(0, text), append(0, 1..=2, text)]);
        }
        let group = *self.images.keys().nth(1 + rng.next_u32() as usize % 3).unwrap();
        let ((next, discarded), log) = (self.bounds.get_mut(&group).unwrap(), LogId(0));
        let mut records = match rng.next_u32() % 16 {
            0 if created < IDS => return Step::Remove(group),
            1 | 2 if *next > *discarded + 1 => {
                *next -= 1;
                vec![put(1, text), Record::Truncate { log, from: *next }]
            }
            3..=5 => {
                *discarded = (*discarded).max(*next - 2);
                let restart = Record::Truncate { log: LogId(1), from: 0 };
                vec![restart, append(1, 1..=2, &text.repeat(14)), Record::Discard { log, upto: *discarded }]
            }
            6 => vec![Record::Remove { cell: CellId(1) }],
            _ => Vec::new(),
        };
        let first = *next;
        *next += u64::from(1 + rng.next_u32() % 2);
        records.push(append(0, first..=*next - 1, text));
        Step::Write(group, records)
    }
}

/// Generates random writes of three steps each, and the expected content after each prefix of them.
fn life(seed: u64, writes: usize) -> (Vec<Vec<Step>>, Vec<Groups>) {
    let (mut model, mut rng) = (Model::default(), Rng::seeded(seed));
    let (mut life, mut states) = (Vec::new(), vec![model.groups()]);
    for write in 0..writes {
        let draw = |at| {
            let step = model.draw(&mut rng, &format!("{write}.{at}"));
            model.apply(&step);
            step
        };
        life.push((0..3).map(draw).collect());
        states.push(model.groups());
    }
    (life, states)
}

#[test]
fn groups_match_their_images_across_restarts() {
    for seed in 0..10 {
        let ((life, states), volume) = (life(seed, 150), create_host(TINY));
        let mut store = open_host(&volume).unwrap();
        for (at, steps) in life.iter().enumerate() {
            write(&mut store, steps).unwrap();
            match at % 23 {
                0 => store = open_host(&volume).unwrap(),
                11 => while store.tidy().unwrap() {},
                _ => {}
            }
            assert_eq!(groups(&store), states[at + 1], "seed {seed}, write {at}");
        }
    }
}

#[test]
fn a_refused_batch_affects_no_other_group() {
    let volume = create_host(TINY);
    let mut store = open_host(&volume).unwrap();
    let first = |group| Step::Create(group, vec![append(0, 1..=1, "first")]);
    write(&mut store, &[first(1), first(2), first(3), Step::Remove(3), Step::Remove(4)]).unwrap();
    let second = |group| Step::Write(group, vec![append(0, 2..=2, "second")]);
    let gap = vec![put(0, "lost"), append(0, 2..=2, "lost"), append(0, 4..=4, "lost")];
    let (bad_write, bad_creation) = (Step::Write(1, gap.clone()), Step::Create(6, gap));
    let steps =
        [first(2), bad_write, second(2), second(1), first(3), first(4), second(3), second(5), bad_creation];
    let refused = store.write(&encode(&steps)).unwrap();
    assert!(
        matches!(
            refused[..],
            [
                (0, Refusal::Exists),
                (1, Refusal::Invalid(StoreError::Apply { .. })),
                (3, Refusal::Invalid(_)),
                (4, Refusal::Removed),
                (5, Refusal::Removed),
                (6, Refusal::Removed),
                (7, Refusal::Unknown),
                (8, Refusal::Invalid(StoreError::Apply { .. }))
            ]
        ),
        "{refused:?}"
    );
    let mut model = Model::default();
    [first(1), first(2), second(2), Step::Remove(3), Step::Remove(4)]
        .iter()
        .for_each(|step| model.apply(step));
    assert_eq!(groups(&store), model.groups());
    assert_eq!(groups(&open_host(&volume).unwrap()), model.groups());
    assert!(store.view::<(), ()>(GroupId(3)).is_none());
}

#[test]
fn tombstones_merge_into_ranges() {
    let (mut catalog, mut removed, mut rng) = (Catalog::default(), BTreeSet::new(), Rng::seeded(1));
    let ids: Vec<_> = (0..20).chain(u32::MAX - 2..=u32::MAX).map(GroupId).collect();
    while removed.len() < ids.len() {
        let group = ids[rng.next_u32() as usize % ids.len()];
        catalog.remove(group);
        removed.insert(group);
        assert!(catalog.is_valid() && ids.iter().all(|id| catalog.is_removed(*id) == removed.contains(id)));
    }
    assert_eq!(catalog.removed.len(), 2);
}

#[test]
fn a_span_of_another_group_is_unreadable() {
    let mut store = open_host(&create_host(TINY)).unwrap();
    let steps = [1, 2].map(|group| Step::Create(group, vec![put(0, "vote"), append(0, 1..=1, "entry")]));
    write(&mut store, &steps).unwrap();
    let other = store.wal.index.groups[&GroupId(2)].clone();
    // Relabel group 2's records as group 1 (byte 6 of a record starts the group id). They must still be
    // unreadable, because their checksums also cover the group.
    for span in other.spans() {
        store.wal.cache.recovered[usize::try_from(span.start).unwrap() + 6] = 1;
    }
    store.wal.index.groups.insert(GroupId(1), other);
    let view = store.view::<String, String>(GroupId(1)).unwrap();
    assert!(view.cell(CellId(0)).is_err() && view.last_entry(LogId(0)).is_err());
}

#[cfg(feature = "redb")]
#[test]
fn hosts_and_single_nodes_refuse_each_other() {
    use crate::driver::store::old_store::OldStore;

    let host = tempfile::tempdir().unwrap();
    assert!(matches!(GroupStore::open(host.path(), IDENTITY), Err(StoreError::Missing { .. })));
    GroupStore::create(host.path(), IDENTITY, &[]).unwrap();
    let before = load(host.path());
    assert!(matches!(Disk::open(host.path(), IDENTITY), Err(StoreError::OfHost { .. })));
    assert!(matches!(StoreReader::<(), ()>::open(host.path()), Err(StoreError::OfHost { .. })));
    assert!(matches!(Disk::create(host.path(), IDENTITY, &[]), Err(StoreError::Exists { .. })));
    let stranger = Identity { node: NodeId(9), ..IDENTITY };
    assert!(matches!(GroupStore::open(host.path(), stranger), Err(StoreError::Foreign { .. })));
    assert!(load(host.path()) == before);

    let database = tempfile::tempdir().unwrap();
    OldStore::create::<(), ()>(database.path(), IDENTITY, &[]);
    for plain in [database, save(&written(3))] {
        let before = load(plain.path());
        assert!(matches!(GroupStore::open(plain.path(), IDENTITY), Err(StoreError::NotAHost { .. })));
        assert!(matches!(GroupStore::create(plain.path(), IDENTITY, &[]), Err(StoreError::Exists { .. })));
        assert!(load(plain.path()) == before);
    }
}

/// The writes of the directory `tests/data/format-4`. Never change them, or replace its files.
fn pinned_life() -> Vec<Vec<Step>> {
    let create = |group, text| Step::Create(group, vec![put(0, text)]);
    let first =
        vec![create(0, "zero"), create(1, "one"), create(u32::MAX, "last"), Step::Remove(2), Step::Remove(3)];
    let both = |batch: Batch| vec![Step::Write(1, batch.clone()), Step::Write(u32::MAX, batch)];
    let last = vec![
        Step::Create(7, history().concat()),
        Step::Write(0, vec![append(0, 1..=2, "zero")]),
        Step::Remove(1),
    ];
    [first].into_iter().chain(history().into_iter().map(both)).chain([last]).collect()
}

fn pinned() -> Files {
    load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-4"))
}

#[test]
fn the_pinned_directory_of_format_4_opens_whole() {
    let (mut model, directory) = (Model::default(), save(&pinned()));
    pinned_life().iter().flatten().for_each(|step| model.apply(step));
    let mut store = GroupStore::open(directory.path(), IDENTITY).unwrap();
    assert_eq!(groups(&store), model.groups());
    write(&mut store, &[Step::Write(7, vec![append(0, 24..=24, "next")])]).unwrap();
}
