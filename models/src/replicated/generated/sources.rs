//! The plan of a disaster recovery: it passes over no source that is newer than the chosen one, or may be.

use std::cmp::Ordering;
use std::time::Duration;

use quorate::id::ClusterId;
use quorate::internal::replicated::plan_service;
use quorate::raft::{Index, Position, Term};
use quorate::replicated::backup::{RecoverySource, SourceVerdict};

use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const NOW: Duration = Duration::from_secs(1_800_000_000);
/// The first index of a cluster that a restore has founded a minute ago.
const RESTORED: u64 = (1_800_000_000 - 60) * 1_000_000;
const UNCOMMITTED_MAX: u64 = 1 << 20;
const PLANS: u64 = 200;

pub(super) const SOURCES: Generator =
    Generator { claim: "a recovery passes over no source that may be newer", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    for _ in 0..PLANS {
        let mut chosen = source("chosen", &mut dice);
        chosen.last.get_or_insert_default();
        let others: Vec<_> =
            ["a", "b", "c"][..dice.index(4)].iter().map(|name| source(name, &mut dice)).collect();
        check_plan(chosen, &others);
    }
    run.count_events(PLANS);
}

fn source(name: &str, dice: &mut Dice) -> RecoverySource {
    let mut source = RecoverySource::default();
    name.clone_into(&mut source.name);
    source.is_backup = dice.one_in(2);
    source.cluster = Some(ClusterId(dice.pick(&[1, 1, 2])));
    let index = Index(dice.pick(&[5, 5, 6, 5 + UNCOMMITTED_MAX, 6 + UNCOMMITTED_MAX, RESTORED]));
    source.last = (!dice.one_in(10)).then(|| Position { term: Term(dice.pick(&[1, 2])), index });
    source.age = dice.pick(&[None, Some(10), Some(60), Some(61), Some(500)]).map(Duration::from_secs);
    source
}

fn check_plan(mut chosen: RecoverySource, others: &[RecoverySource]) {
    let plan = plan_service(chosen.clone(), others.to_vec(), NOW);
    let mut expected = others.to_vec();
    for other in &mut expected {
        other.verdict = verdict(other, &chosen);
        // A store is at least as old as a backup that has all its entries.
        if other.verdict == SourceVerdict::Newer && other.is_backup && !chosen.is_backup {
            chosen.age = chosen.age.max(other.age);
        } else if other.verdict == SourceVerdict::NotNewer && chosen.is_backup && !other.is_backup {
            other.age = other.age.max(chosen.age);
        }
    }
    chosen.verdict = SourceVerdict::Chosen;
    expected.insert(0, chosen);
    assert_eq!(plan.sources, expected);

    let with = |verdict| expected.iter().filter(move |source| source.verdict == verdict);
    let newer: Vec<_> = with(SourceVerdict::Newer).collect();
    let named = plan.check().err().map(|refusal| *refusal.source);
    match newer[..] {
        [] => assert_eq!(named.as_ref(), with(SourceVerdict::Uncertain).next(), "the refusal of {plan}"),
        [first, second] => {
            let is_younger = second.is_backup && second.age.is_some() && second.age < first.age;
            let is_better =
                if first.cluster == second.cluster { second.last > first.last } else { is_younger };
            assert_eq!(
                named.as_ref(),
                Some(if is_better { second } else { first }),
                "the newest source of {plan}"
            );
        }
        _ => assert!(named.is_some_and(|named| newer.contains(&&named)), "a newer source refuses {plan}"),
    }
}

fn verdict(other: &RecoverySource, chosen: &RecoverySource) -> SourceVerdict {
    let (Some(last), Some(chosen_last)) = (other.last, chosen.last) else { return SourceVerdict::Uncertain };
    if other.cluster != chosen.cluster {
        let is_younger = |one, two: &RecoverySource| greatest_age(one).is_some_and(|age| Some(age) < two.age);
        return match (is_younger(chosen, other), is_younger(other, chosen)) {
            (true, _) => SourceVerdict::NotNewer,
            (false, true) => SourceVerdict::Newer,
            (false, false) => SourceVerdict::Uncertain,
        };
    }
    // In one history, the source that is behind is longer only by entries that never committed.
    let can_precede = |behind: &RecoverySource, own: Position, ahead: Position| {
        own.index < ahead.index || (!behind.is_backup && own.index.0 - ahead.index.0 <= UNCOMMITTED_MAX)
    };
    match (last.term, last.index).cmp(&(chosen_last.term, chosen_last.index)) {
        Ordering::Equal => SourceVerdict::NotNewer,
        Ordering::Less if can_precede(other, last, chosen_last) => SourceVerdict::NotNewer,
        Ordering::Greater if can_precede(chosen, chosen_last, last) => SourceVerdict::Newer,
        _ => SourceVerdict::Uncertain,
    }
}

/// A store is no older than the restore that has founded its cluster.
fn greatest_age(source: &RecoverySource) -> Option<Duration> {
    let is_restored = source.last.is_some_and(|last| last.index.0 == RESTORED);
    if source.is_backup { source.age } else { is_restored.then_some(Duration::from_secs(60)) }
}
