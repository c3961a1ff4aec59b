//! Transfers whose branches follow a random plan, at a single and at a replicated coordinator. The network has no faults, so the plan
//! determines each call, verdict, status and report.

mod site;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::commit::Mode;
use quorate::driver::transactions::{Error, Outcome, Status, TxId, Vote};

use super::dice::Dice;
use super::fixture::answer;
use site::{LOCAL, NAMES, Plan, Settings, Site, VOTE_TIMEOUT};

const MOMENT: Duration = Duration::from_millis(500);

/// Runs `test` on one node and on Raft. Three seeds have all modes.
fn on_each_coordinator(seeds: u64, test: fn(Site, &mut Dice)) {
    for is_replicated in [false, true] {
        crate::scenario(0..seeds).run(async move |sim| {
            let seed = u32::try_from(sim.seed()).unwrap();
            let dice = &mut Dice::new(2 * u64::from(seed) + u64::from(is_replicated));
            let settings = Settings {
                is_replicated,
                mode: [Mode::PresumedCommit, Mode::PresumedAbort, Mode::PresumedNothing][seed as usize % 3],
                is_parallel: (seed % 2 == 1) == is_replicated,
                max_calls: 1 + dice.index(3),
            };
            println!("{settings:?}");
            test(Site::new(sim, settings), dice);
        });
    }
}

#[test]
fn each_verdict_and_call_follows_from_the_votes() {
    on_each_coordinator(12, |mut site, dice| {
        site.start(&NAMES);
        let plan = |dice: &mut Dice, name| Plan {
            vote: if dice.one_in(3) {
                dice.pick(&[None, Some(Vote::No), Some(Vote::ReadOnly)])
            } else {
                Some(Vote::Yes)
            },
            takes: Duration::from_millis(dice.roll(1..=40).into()),
            failures: dice.pick(&[0, 0, 0, 1, 2]),
            ..Plan::at(name)
        };
        let draw = |_| Vec::from_iter(dice.some_of(&NAMES).into_iter().map(|name| plan(dice, name)));
        let transfers = Vec::from_iter((0..16).map(draw));
        let caller = async |transfer: usize| {
            let verdict = site.run(transfer, &transfers[transfer]).await;
            let awaited =
                transfers[transfer].iter().filter(|it| LOCAL.contains(&it.name) && it.failures == 0);
            awaited.for_each(|it| assert!(!site.branch(transfer, it.name).holds_locks, "an early reply"));
            verdict
        };
        let verdicts = site.sim.block_on(site.sim.concurrently(transfers.len(), caller));
        site.settle();
        for (transfer, verdict) in verdicts.into_iter().enumerate() {
            judge(&site, transfer, &transfers[transfer], verdict);
        }
    });
}

fn judge(site: &Site, transfer: usize, plans: &[Plan], verdict: Result<TxId, Error>) {
    let declining = BTreeSet::from_iter(plans.iter().filter(|it| it.declines()).map(|it| it.name));
    let tx = match verdict {
        Ok(tx) if declining.is_empty() => tx,
        Err(Error::Aborted { tx, resource: Some(name), cause, awaited: None, .. })
            if declining.contains(&*name) =>
        {
            let branch = site.branch(transfer, &name);
            assert_eq!(
                cause.map(|it| it.to_string()),
                branch.plan.vote.is_none().then(|| format!("{name} {transfer}"))
            );
            tx
        }
        other => panic!("{other:?} for {plans:?}"),
    };
    for plan in plans {
        let branch = site.branch(transfer, plan.name);
        assert_eq!(branch.is_committed, declining.is_empty() && plan.vote == Some(Vote::Yes), "{branch:?}");
        // In parallel, an abort may overtake any prepare.
        if !site.settings.is_parallel || declining.is_empty() {
            let has_turn = declining.first().is_none_or(|first| plan.name <= *first);
            assert_eq!(branch.tx, has_turn.then_some(tx), "{branch:?}");
        }
    }
}

#[test]
fn status_and_write_off_name_each_stuck_commit() {
    on_each_coordinator(12, |mut site, dice| {
        site.start(&NAMES);
        // The resources for which the coordinator must retain each transaction.
        let mut stuck = Vec::new();
        for transfer in 0..10 {
            let names = NAMES.get(transfer).map_or_else(|| dice.some_of(&NAMES), |name| vec![*name]);
            let plan = |name| Plan {
                failures: if names.len() > 1 && dice.one_in(3) { 0 } else { u32::MAX },
                ..Plan::at(name)
            };
            let plans = Vec::from_iter(names.iter().copied().map(plan));
            let tx = answer(site.run(transfer, &plans)).unwrap();
            let is_remote = names.len() > 1 && names.iter().all(|name| !LOCAL.contains(name));
            let is_presumed = is_remote && site.settings.mode == Mode::PresumedCommit;
            let awaited = plans.iter().filter(|it| it.failures > 0 && !is_presumed).map(|it| it.name);
            stuck.push((tx, BTreeSet::from_iter(awaited)));
        }
        let mut remaining = NAMES.to_vec();
        for _ in 0..2 {
            site.pass(MOMENT);
            let lost = dice.take(&mut remaining).unwrap();
            let waits = stuck.iter_mut().filter_map(|(tx, awaited)| awaited.remove(lost).then_some(*tx));
            let expected = Vec::from_iter(waits.map(|tx| (tx, Some(Outcome::Commit))));
            assert_eq!(answer(site.entry().write_off(lost)).unwrap().transactions, expected, "{lost}");
            site.restart();
            assert_eq!(answer(site.entry().write_off(lost)).unwrap().transactions, expected, "{lost}");
            site.pass(2 * MOMENT);
            stuck.iter().for_each(|(tx, awaited)| check_status(&site, *tx, awaited));
            site.abandon(lost);
        }
        (0..stuck.len()).for_each(|transfer| NAMES.iter().for_each(|name| site.repair(transfer, name)));
        site.settle();
        stuck.iter().for_each(|(tx, _)| check_status(&site, *tx, &BTreeSet::new()));
    });
}

fn check_status(site: &Site, tx: TxId, expected: &BTreeSet<&str>) {
    match answer(site.entry().status(tx)).unwrap() {
        Status::Decided { outcome: Outcome::Commit, awaited, .. } if !expected.is_empty() => {
            assert_eq!(&BTreeSet::from_iter(awaited.iter().map(String::as_str)), expected, "{tx}");
        }
        Status::Unknown if expected.is_empty() => {}
        other => panic!("{tx} is {other:?}, but waits for {expected:?}"),
    }
}

#[test]
fn a_slow_resource_gets_its_time_and_then_the_blame() {
    on_each_coordinator(2, |mut site, _| {
        site.start(&LOCAL);
        let slow = LOCAL.map(|name| Plan { takes: VOTE_TIMEOUT * 19 / 10, ..Plan::at(name) });
        // The commits outlast the caller's wait for them, which must not change its verdict.
        answer(site.run(0, &slow)).unwrap();
        site.settle();
        let plans = [Plan::at("a"), Plan { takes: 4 * VOTE_TIMEOUT, ..Plan::at("c") }, Plan::at("e")];
        let error = answer(site.run(1, &plans)).unwrap_err();
        assert!(
            matches!(&error, Error::Aborted { resource: None, awaited: Some(name), .. } if name == "c"),
            "{error}"
        );
    });
}

/// The reference for `max_prepared`: a set of resources gets a place while it has fewer than are free.
#[derive(Default)]
struct Places {
    limits: [usize; 3],
    /// The resources of each transfer, as positions in `LOCAL`.
    classes: Vec<BTreeSet<usize>>,
    waiting: Vec<usize>,
    /// The transfer and the resource of each prepared branch.
    taken: Vec<(usize, usize)>,
}

impl Places {
    fn admit(&mut self) {
        for transfer in std::mem::take(&mut self.waiting) {
            let class = &self.classes[transfer];
            let has_place = |resource: &usize| {
                let holders = self.taken.iter().filter(|(_, other)| other == resource);
                let own = holders.clone().filter(|(holder, _)| self.classes[*holder] == *class).count();
                own + holders.count() < self.limits[*resource]
            };
            if class.iter().all(has_place) {
                self.taken.extend(class.iter().map(|resource| (transfer, *resource)));
            } else {
                self.waiting.push(transfer);
            }
        }
    }
}

#[test]
fn places_go_to_the_oldest_transfer_that_fits() {
    on_each_coordinator(6, |mut site, dice| {
        let mut places = Places { limits: [3, 6, 4], ..Places::default() };
        // Each round then repeats all failed commits.
        site.settings.max_calls = 9;
        site.limit(places.limits);
        site.start(&LOCAL);
        let mut replies = Vec::new();
        for step in 0..36 {
            if step % 12 == 11 {
                site.restart();
                for transfer in places.waiting.drain(..) {
                    let verdict = answer(Option::take(&mut replies[transfer]).unwrap());
                    assert!(matches!(verdict, Err(Error::Stopped | Error::Busy)), "{verdict:?}");
                }
                // The branches of an earlier start belong to no class.
                places.classes.iter_mut().for_each(BTreeSet::clear);
            } else if step % 12 == 8 {
                // The next scan reads the new limit.
                places.limits[dice.index(LOCAL.len())] = 2 + dice.index(8);
                site.limit(places.limits);
                site.pass(MOMENT);
            } else if step % 12 < 6 {
                let class = dice.some_of(&[0, 1, 2]);
                let plans = Vec::from_iter(
                    class.iter().map(|at| Plan { failures: u32::MAX, ..Plan::at(LOCAL[*at]) }),
                );
                places.waiting.push(replies.len());
                places.classes.push(class.into_iter().collect());
                replies.push(Some(site.run(replies.len(), &plans)));
            } else if let Some((transfer, resource)) = dice.take(&mut places.taken) {
                site.repair(transfer, LOCAL[resource]);
            }
            places.admit();
            site.pass(MOMENT);
            let expected = places.taken.iter().map(|(transfer, resource)| (*transfer, LOCAL[*resource]));
            assert_eq!(site.prepared(), BTreeSet::from_iter(expected), "step {step}");
        }
    });
}
