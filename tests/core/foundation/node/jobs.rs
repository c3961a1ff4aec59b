//! The jobs of a store that finishes them later.

use std::time::Duration;

use proptest::prelude::*;
use quorate::durable::{Image, Record, Recover};
use quorate::id::{CellId, LogId};
use quorate::machine::{Effect, EffectOf, Release};
use quorate::node::{DiskSpace, StoreJob, StoreJobOf, StoreWarning, TypedAction, TypedNode};
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Time;

use crate::fixture::{ONE, TWO, send};

const LOG: LogId = LogId(0);
const NOW: Time = Time(1);
const PUT: EffectOf<Probe> = Effect::Persist(Record::Put { cell: CellId(0), value: 1 });
const LOAD: EffectOf<Probe> = Effect::Load { log: LOG, from: 1, upto: 2 };

const fn mark(number: u64) -> EffectOf<Probe> {
    Effect::Notify { notice: Observation::Mark(number), release: Release::AfterPersist }
}

fn started() -> TypedNode<Probe> {
    let mut node = TypedNode::new(ONE, Probe::recover((), &Image::default(), 0).unwrap(), 7);
    while node.poll(NOW).is_some() {}
    node
}

fn next_job(node: &mut TypedNode<Probe>) -> StoreJobOf<Probe> {
    let Some(TypedAction::Store(job)) = node.poll(NOW) else { panic!("no job") };
    assert!(node.poll(NOW).is_none());
    job
}

#[test]
fn a_result_for_an_earlier_start_confirms_nothing() {
    // Both starts have the same seed, and each has its first write out.
    let [mut old, mut new] = [started(), started()];
    let [stale, own] = [&mut old, &mut new].map(|node| {
        node.request(vec![PUT, mark(1)], NOW);
        next_job(node)
    });
    new.done(stale.run(&mut Image::default()).unwrap(), NOW);
    assert!(new.poll(NOW).is_none());
    new.done(own.run(&mut Image::default()).unwrap(), NOW);
    assert!(matches!(new.poll(NOW), Some(TypedAction::Notify(Observation::Mark(1)))));
}

#[test]
fn a_failed_write_gives_no_result() {
    let mut node = started();
    node.request(vec![PUT, mark(1)], NOW);
    let StoreJob::Write(job) = next_job(&mut node) else { panic!("no write") };
    assert_eq!(job.finish(Err::<DiskSpace, _>("fsync")).unwrap_err(), "fsync");
    node.request(vec![PUT], NOW);
    assert!(node.poll(NOW).is_none(), "the node must not use its store again");
}

#[test]
fn a_slow_load_holds_back_writes_but_no_message() {
    let mut node = started();
    node.request(vec![LOAD], NOW);
    let load = next_job(&mut node);
    node.request([vec![LOAD], send(TWO, 4), vec![PUT]].concat(), NOW);
    assert!(matches!(node.poll(NOW), Some(TypedAction::Send { message: 4, .. })));
    assert!(node.poll(NOW).is_none());
    assert!(node.deadline() > Some(NOW), "the loop would spin");
    node.done(load.run(&mut Image::default()).unwrap(), NOW);
    assert_eq!(node.deadline(), Some(Time::ZERO));
}

#[test]
fn records_that_wait_for_a_write_share_the_next_one() {
    let mut node = started();
    node.request(vec![PUT], NOW);
    let first = next_job(&mut node);
    (0..100).for_each(|_| node.request(vec![PUT], NOW));
    node.done(first.run(&mut Image::default()).unwrap(), NOW);
    let StoreJob::Write(second) = next_job(&mut node) else { panic!("no write") };
    assert_eq!(second.records().len(), 100);
}

#[test]
fn a_load_delivers_nothing_beyond_its_range() {
    let mut node = started();
    node.request(vec![LOAD], NOW);
    let StoreJob::Load(job) = next_job(&mut node) else { panic!("no load") };
    node.done(job.finish(vec![10, 20, 30]), NOW);
    let Some(TypedAction::Notify(loaded)) = node.poll(NOW) else { panic!("no notice") };
    assert_eq!(loaded, Observation::Loaded(1, vec![10, 20]));
}

#[test]
fn a_job_that_does_not_come_back_is_reported() {
    let mut node = started();
    node.request(vec![PUT], NOW);
    drop(next_job(&mut node));
    for seconds in [10, 20] {
        let now = node.deadline().unwrap();
        let Some(TypedAction::Warn(warning)) = node.poll(now) else { panic!("no warning") };
        assert_eq!(warning, StoreWarning::Overdue { waited: Duration::from_secs(seconds) });
        assert!(node.poll(now).is_none());
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Replace the only entry of the log, and ask to be told when that is durable.
    Replace,
    Load,
    Poll,
    FinishJob,
}

proptest! {
    /// The reference counts the replacements: a load must see all that were requested before it. It may see
    /// later ones only if they share a batch with the last of those.
    #[test]
    fn loads_and_writes_keep_their_order_on_any_schedule(
        events in prop::collection::vec(
            prop::sample::select(&[Event::Replace, Event::Load, Event::Poll, Event::Poll, Event::FinishJob][..]),
            0..120,
        ),
    ) {
        let mut node = started();
        let mut disk = Image::default();
        let mut job = None;
        let mut replacements = 0;
        let mut requested = Vec::new();
        let mut durable = Vec::<u64>::new();
        let mut loaded = Vec::new();
        let drain = [Event::Poll, Event::FinishJob].repeat(400);
        // A write could overtake only the loads that do not fit into one round, and random schedules rarely
        // have that many.
        let ending = [drain.clone(), vec![Event::Load; 40], vec![Event::Replace], drain].concat();
        for event in [Event::Replace].into_iter().chain(events).chain(ending) {
            match event {
                Event::Replace => {
                    replacements += 1;
                    let records = [Record::Truncate { log: LOG, from: 1 }, Record::append(LOG, 1, replacements)];
                    node.request(records.map(Effect::Persist).into_iter().chain([mark(replacements)]).collect(), NOW);
                }
                Event::Load => {
                    requested.push(replacements);
                    node.request(vec![LOAD], NOW);
                }
                Event::Poll => match node.poll(NOW) {
                    Some(TypedAction::Store(next)) => prop_assert!(job.replace(next).is_none(), "two jobs are out"),
                    Some(TypedAction::Notify(Observation::Mark(number))) => prop_assert!(disk.entry(LOG, 1) >= Some(&number)),
                    Some(TypedAction::Notify(Observation::Loaded(_, entries))) => loaded.extend(entries),
                    _ => {}
                },
                Event::FinishJob => {
                    if let Some(job) = job.take() {
                        node.done(job.run(&mut disk).unwrap(), NOW);
                        durable.extend(disk.entry(LOG, 1).copied());
                    }
                }
            }
        }
        prop_assert_eq!(disk.entry(LOG, 1), Some(&replacements));
        let first_durable = |least: u64| durable.iter().copied().find(|number| *number >= least).unwrap();
        prop_assert_eq!(loaded, requested.into_iter().map(first_durable).collect::<Vec<_>>());
    }
}
