//! Random options, requests and faults: all reservations are confirmed or all cancelled, except where damage is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::commit::tcc::{Config, Message, coordinator, service};
use quorate::commit::{Outcome, TxId};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{NodeId, RequestId};
use quorate::time::Delay;

use crate::application::{Reservation, Tries};
use crate::bench::{Bench, C, Work};
use crate::dice::{Dice, for_seeds};
use crate::tier::cases;

const SERVICES: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];
const SECOND: Duration = Duration::from_secs(1);
const SEEDS: u32 = cases(600);

#[test]
fn a_transaction_is_confirmed_or_cancelled_as_a_whole() {
    let mut confirmed = 0;
    for_seeds(SEEDS, &mut |dice| {
        let mut may_release = false;
        let mut bench = Bench::with(3, |config| {
            vary(config, dice);
            may_release = config.reservation_timeout.is_some();
        });
        bench.reseed(dice.roll(0..=1 << 30));
        // The work of a branch is its place in this list, which has its service and those of its transaction.
        let mut planned = Vec::new();
        let lost = dice.one_in(3).then(|| dice.pick(&SERVICES));
        for _ in 0..15 {
            let services = dice.some_of(&SERVICES);
            let branches = services.iter().copied().zip(Work::try_from(planned.len()).unwrap()..).collect();
            planned.extend(services.iter().map(|id| (*id, services.clone())));
            bench.request(C, Either::Left(coordinator::Request::Begin { id: RequestId(0), branches }));
            for _ in 0..3 {
                interfere(&mut bench, may_release, dice);
                lost.inspect(|id| give_up(&mut bench, *id, dice));
                bench.random_events(4);
            }
            SERVICES.into_iter().filter(|id| lost != Some(*id)).for_each(|id| check_ends(&bench, id));
        }
        finish(&mut bench, lost);
        for id in SERVICES {
            judge_work(&bench, id, &planned);
            if lost != Some(id) {
                confirmed += judge_reservations(&bench, id, may_release);
            }
        }
    });
    assert!(confirmed > 3 * SEEDS as usize, "{confirmed} reservations are confirmed");
}

fn vary(config: &mut Config, dice: &mut Dice) {
    config.commit.max_transactions = dice.pick(&[4, 64]);
    config.commit.max_tombstones = dice.pick(&[1, 3]);
    config.commit.numbers_reserved = dice.pick(&[1, 1024]);
    config.commit.journal_slack = dice.pick(&[1, 8]);
    config.max_attempts = dice.pick(&[1, 2, 99]);
    config.reservation_timeout = dice.one_in(2).then(|| Delay::exactly(11 * SECOND));
}

fn interfere(bench: &mut Bench, may_release: bool, dice: &mut Dice) {
    let id = dice.pick(&SERVICES);
    let open = dice.take(&mut bench.coordinator().transactions().map(|(tx, _)| tx).collect());
    match (dice.roll(0..=19), open) {
        (0, Some(tx)) => _ = bench.cancel(tx),
        (1 | 2, Some(tx)) => bench.ask(id, service::Request::Retry { tx }),
        (3..6, Some(tx)) if may_release => bench.ask(id, service::Request::Release { tx }),
        (6 | 7, _) => bench.tries(id, dice.pick(&[Tries::Refuses, Tries::Waits, Tries::ReservesSilently])),
        (8..11, _) => SERVICES.into_iter().for_each(|id| bench.tries(id, Tries::Reserves)),
        (11..14, _) => bench.works(id, dice.one_in(2)),
        (14, _) => bench.application(id).answers = false,
        (15 | 16, _) => {
            let old = dice.take(&mut bench.delivered);
            bench.network.extend(old);
        }
        _ => bench.deliver_round(),
    }
}

/// A transaction ends only after its reservations have. Damage is reported at once, so it may end sooner.
fn check_ends(bench: &Bench, id: NodeId) {
    for (&tx, held) in &bench.application.0[&id].reservations {
        if *held == Reservation::Reserved && bench.ended(tx) {
            let damage = coordinator::Notice::HeuristicDamage {
                tx,
                participant: id,
                heuristic_outcome: Outcome::Abort,
            };
            assert!(bench.node(C).notices().contains(&Left(damage)), "{id} still reserves {tx}");
        }
    }
}

/// An operator gives up on one transaction at a service, which must not affect the other services.
fn give_up(bench: &mut Bench, id: NodeId, dice: &mut Dice) {
    let Some((tx, _)) = dice.take(&mut bench.coordinator().transactions().collect()) else { return };
    match dice.roll(0..=2) {
        0 => _ = bench.write_off(tx, id),
        1 => bench.ask(id, service::Request::Abandon { tx }),
        _ => bench.ask(id, service::Request::Forget { tx }),
    }
}

/// The faults end. An operator writes the `lost` service off, and retries what is stuck.
fn finish(bench: &mut Bench, lost: Option<NodeId>) {
    bench.heal();
    if let Some(service) = lost {
        bench.request(C, Either::Left(coordinator::Request::WriteOff { id: RequestId(0), service }));
    }
    for id in SERVICES {
        bench.tries(id, Tries::Reserves);
        bench.works(id, true);
        // Only a restart repeats a notice that got no answer. Elsewhere it would hide a lost timer.
        let has_damage = bench
            .node(id)
            .notices()
            .iter()
            .any(|it| matches!(it, Right(service::Notice::HeuristicDamage { .. })));
        if !std::mem::replace(&mut bench.application(id).answers, true) || has_damage {
            bench.restart(id);
        }
        for (tx, _) in Vec::from_iter(bench.service(id).transactions()) {
            bench.ask(id, service::Request::Retry { tx });
        }
    }
    bench.advance(600 * SECOND);
    assert_eq!(bench.coordinator().in_flight(), 0);
}

/// A service tries and confirms its own work, and confirms only what all services have reserved.
fn judge_work(bench: &Bench, id: NodeId, planned: &[(NodeId, Vec<NodeId>)]) {
    let mut tried = BTreeMap::new();
    for notice in bench.node(id).notices() {
        match *notice {
            Right(service::Notice::Try { tx, work }) => {
                assert_eq!((planned[work as usize].0, tried.insert(tx, work)), (id, None), "{tx}");
            }
            Right(service::Notice::Confirm { tx, work, .. }) => {
                assert_eq!(tried.get(&tx), Some(&work), "{tx}");
                let (_, services) = &planned[work as usize];
                assert!(services.iter().all(|it| bench.reservation(*it, tx).is_some()), "{tx}");
            }
            _ => {}
        }
    }
}

/// Returns how many reservations are confirmed.
fn judge_reservations(bench: &Bench, id: NodeId, may_release: bool) -> usize {
    let application = &bench.application.0[&id];
    assert_eq!((bench.service(id).in_flight(), &application.violations), (0, &Vec::new()), "{id}");
    let decided = bench.decided();
    let mut damaged = BTreeSet::<TxId>::new();
    let mut confirmed = 0;
    for (tx, held) in &application.reservations {
        match (decided.contains(&(*tx, Outcome::Commit)), held) {
            (true, Reservation::Confirmed) => confirmed += 1,
            (true, Reservation::Released) if may_release => _ = damaged.insert(*tx),
            (false, Reservation::Released) => {}
            other => panic!("{tx} at {id}: {other:?}"),
        }
    }
    let reported = bench.node(C).notices().iter().filter_map(|notice| match *notice {
        Left(coordinator::Notice::HeuristicDamage { tx, participant, .. }) if participant == id => Some(tx),
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(reported), damaged, "{id}");
    confirmed
}

/// The coordinator never decides, so each reservation lapses. Its release then fails until it is stuck.
#[test]
fn each_reservation_has_its_own_periods_and_attempts() {
    const LAPSE: u32 = 7;
    const RETRY: u32 = 3;
    let [id, ..] = SERVICES;
    for_seeds(cases(100), &mut |dice| {
        let max_attempts = dice.pick(&[1, 2, 4]);
        let mut bench = Bench::with(1, |config| {
            config.commit.vote_timeout = Delay::exactly(SECOND);
            config.reservation_timeout = Some(Delay::exactly(LAPSE * SECOND));
            config.retry_interval = Delay::exactly(RETRY * SECOND);
            config.max_attempts = max_attempts;
        });
        bench.crash(C, 0);
        bench.works(id, false);
        let mut unused = Vec::from_iter((1..=12).map(crate::bench::tx));
        // The time of each try, and of each attempt to release its reservation.
        let mut times = BTreeMap::new();
        for second in 0..80 {
            if let Some(tx) = (second < 40 && dice.one_in(2)).then(|| dice.take(&mut unused)).flatten() {
                bench.deliver_to(id, C, Message::Try { tx, work: 1 });
                times.insert(tx, vec![second]);
            }
            bench.advance(SECOND);
            times
                .iter_mut()
                .for_each(|(tx, times)| times.resize(1 + bench.command_count(id, *tx), second + 1));
        }
        for (tx, times) in times {
            assert_eq!(times.len(), 1 + usize::from(max_attempts), "{tx}");
            assert!(bench.service_notified(id, &service::Notice::Stuck { tx, attempts: max_attempts }));
            for (pair, period) in times.windows(2).zip([LAPSE, RETRY, RETRY, RETRY]) {
                assert!((period..=2 * period).contains(&(pair[1] - pair[0])), "{tx}: {times:?}");
            }
        }
    });
}
