//! Random options, requests and faults: all reservations are confirmed or all cancelled, except where damage is reported.

mod application;
mod nodes;
mod operator;

use std::collections::{BTreeMap, BTreeSet};

use quorate::commit::tcc::{Config, coordinator, service};
use quorate::commit::{Outcome, TxId};
use quorate::either::Notice::{Left, Right};
use quorate::id::{NodeId, RequestId};
use quorate::internal::hidden::tcc::Message;
use quorate::time::Delay;

use super::process::SECOND;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use application::{Reservation, Tries};
use nodes::{Nodes, application, ask_coordinator, ask_service, coordinator, service};
use operator::{Operator, misuse};

const SERVICES: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];
const C: NodeId = NodeId(1);
/// The id of all requests but `Cancel`, which has the number of its transaction.
const ID: RequestId = RequestId(0);
/// The periods of a reservation and of a retry, in seconds.
const LAPSE: u32 = 7;
const RETRY: u32 = 3;

type Work = u32;

pub(super) const OUTCOMES: Generator = Generator {
    claim: "a transaction of TCC is confirmed or cancelled as a whole",
    must_reach: &["a run of TCC confirms four reservations", "an operator abandons a stuck confirmation"],
    run: |run| (0..5).for_each(|_| run_transactions(run)),
};

pub(super) const PERIODS: Generator = Generator {
    claim: "each reservation has its own periods and attempts",
    must_reach: &[],
    run: |run| run_periods(&mut run.dice()),
};

pub(super) const CRASHES: Generator = Generator {
    claim: "a crash restarts the period of a reservation",
    must_reach: &[],
    run: |run| run_crash(&mut run.dice()),
};

pub(super) const OUTAGES: Generator = Generator {
    claim: "with the default attempts, a confirmation outlasts an outage of an hour",
    must_reach: &[],
    run: |run| run_outage(&mut run.dice()),
};

fn run_transactions(run: &mut Run) {
    let dice = &mut run.dice();
    let mut confirmed = 0;
    let mut may_release = false;
    let mut nodes = nodes::start(&SERVICES, dice.roll(0..=1 << 30), &mut |config| {
        vary(config, dice);
        may_release = config.reservation_timeout.is_some();
    });
    nodes.application.0.values_mut().for_each(|it| it.asks_after_crash = dice.one_in(2));
    // The work of a branch is its place in this list, which has its service and those of its transaction.
    let mut planned = Vec::new();
    let lost = dice.one_in(2).then(|| dice.pick(&SERVICES));
    let mut operator = Operator::new(dice);
    for _ in 0..15 {
        run.count_events(15);
        let services = dice.some_of(&SERVICES);
        let branches = services.iter().copied().zip(Work::try_from(planned.len()).unwrap()..).collect();
        planned.extend(services.iter().map(|id| (*id, services.clone())));
        ask_coordinator(&mut nodes, coordinator::Request::Begin { id: ID, branches });
        for _ in 0..3 {
            interfere(&mut nodes, may_release, dice);
            misuse(&mut nodes, dice);
            lost.inspect(|id| operator.give_up(&mut nodes, *id, dice));
            nodes.random_events(4);
        }
        SERVICES.into_iter().for_each(|id| check_ends(&nodes, id, &operator));
    }
    finish(&mut nodes, lost);
    judge_decisions(&nodes, lost);
    let is_damage = |it: &_| {
        matches!(it, Left(coordinator::Notice::HeuristicDamage { heuristic_outcome: Outcome::Abort, .. }))
    };
    if !may_release && nodes.node(C).notices().iter().any(is_damage) {
        run.reach("an operator abandons a stuck confirmation");
    }
    for id in SERVICES {
        judge_work(&nodes, id, &planned);
        if lost != Some(id) {
            confirmed += judge_reservations(&nodes, id, may_release);
        }
    }
    if confirmed > 3 {
        run.reach("a run of TCC confirms four reservations");
    }
}

fn vary(config: &mut Config, dice: &mut Dice) {
    config.commit.max_transactions = dice.pick(&[4, 64]);
    config.commit.max_tombstones = dice.pick(&[1, 3]);
    config.commit.set_numbers_reserved(dice.pick(&[1, 1024]));
    config.commit.set_journal_slack(dice.pick(&[1, 8]));
    config.max_attempts = dice.pick(&[1, 2, 99]);
    config.reservation_timeout = dice.one_in(2).then(|| Delay::exactly(11 * SECOND));
}

fn interfere(nodes: &mut Nodes, may_release: bool, dice: &mut Dice) {
    let id = dice.pick(&SERVICES);
    let open = dice.take(&mut coordinator(nodes).transactions().map(|(tx, _)| tx).collect());
    match (dice.roll(0..=19), open) {
        (0, Some(tx)) => {
            ask_coordinator(nodes, coordinator::Request::Cancel { id: RequestId(tx.number), tx });
        }
        (1 | 2, Some(tx)) => ask_service(nodes, id, service::Request::Retry { tx }),
        (3..6, Some(tx)) if may_release => ask_service(nodes, id, service::Request::Release { tx }),
        (6 | 7, _) => {
            application(nodes, id).tries =
                dice.pick(&[Tries::Refuses, Tries::Waits, Tries::ReservesSilently]);
        }
        (8..11, _) => SERVICES.into_iter().for_each(|id| application(nodes, id).tries = Tries::Reserves),
        (11..14, _) => application(nodes, id).works = dice.one_in(2),
        (14, _) => application(nodes, id).answers = false,
        (15 | 16, _) => {
            let old = dice.take(&mut nodes.delivered);
            nodes.network.extend(old);
        }
        _ => nodes.deliver_round(),
    }
}

/// A transaction ends only after its reservations have. Damage is reported at once, so it may end sooner.
fn check_ends(nodes: &Nodes, id: NodeId, operator: &Operator) {
    for (&tx, held) in &nodes.application.0[&id].reservations {
        if *held == Reservation::Reserved
            && !operator.has_dropped(id, tx)
            && nodes.node(C).notices().contains(&Left(coordinator::Notice::Forgotten { tx }))
            && coordinator(nodes).phase(tx).is_none()
        {
            let heuristic_outcome = if commits(nodes, tx) { Outcome::Abort } else { Outcome::Commit };
            let damage = coordinator::Notice::HeuristicDamage { tx, participant: id, heuristic_outcome };
            assert!(nodes.node(C).notices().contains(&Left(damage)), "{id} still reserves {tx}");
        }
    }
}

/// The faults end. An operator writes the `lost` service off, and retries what is stuck.
fn finish(nodes: &mut Nodes, lost: Option<NodeId>) {
    nodes.heal();
    if let Some(service) = lost {
        ask_coordinator(nodes, coordinator::Request::WriteOff { id: ID, service });
    }
    for id in SERVICES {
        application(nodes, id).tries = Tries::Reserves;
        application(nodes, id).works = true;
        // Only a restart repeats a notice that got no answer. Elsewhere it would hide a lost timer.
        let has_damage = nodes
            .node(id)
            .notices()
            .iter()
            .any(|it| matches!(it, Right(service::Notice::HeuristicDamage { .. })));
        if !std::mem::replace(&mut application(nodes, id).answers, true) || has_damage {
            nodes.restart(id);
        }
        for (tx, _) in Vec::from_iter(service(nodes, id).transactions()) {
            ask_service(nodes, id, service::Request::Retry { tx });
        }
    }
    nodes.advance(600 * SECOND);
    assert_eq!(coordinator(nodes).in_flight(), 0, "each transaction ends");
}

fn commits(nodes: &Nodes, tx: TxId) -> bool {
    nodes.node(C).notices().contains(&Left(coordinator::Notice::Decided { tx, outcome: Outcome::Commit }))
}

/// An accepted `Cancel` and the report of a write-off agree with the decisions.
fn judge_decisions(nodes: &Nodes, lost: Option<NodeId>) {
    for notice in nodes.node(C).notices() {
        match notice {
            Left(coordinator::Notice::Accepted { id }) if *id != ID => {
                let tx = TxId { coordinator: C, number: id.0 };
                assert!(!commits(nodes, tx), "{tx} is confirmed after it was cancelled");
            }
            Left(coordinator::Notice::WrittenOff { report, .. }) => {
                assert_eq!(Some(report.participant), lost);
                for &(tx, outcome) in &report.transactions {
                    let decided = if commits(nodes, tx) { Outcome::Commit } else { Outcome::Abort };
                    assert_eq!(outcome, Some(decided), "the report on {tx}");
                }
            }
            _ => {}
        }
    }
}

/// A service tries and confirms its own work, and confirms only what all services have reserved.
fn judge_work(nodes: &Nodes, id: NodeId, planned: &[(NodeId, Vec<NodeId>)]) {
    assert_eq!(nodes.application.0[&id].violations, Vec::<String>::new(), "{id}");
    let mut tried = BTreeMap::new();
    for notice in nodes.node(id).notices() {
        match *notice {
            Right(service::Notice::Try { tx, work }) => {
                assert_eq!((planned[work as usize].0, tried.insert(tx, work)), (id, None), "{tx}");
            }
            Right(service::Notice::Confirm { tx, work, .. }) => {
                assert_eq!(tried.get(&tx), Some(&work), "{tx}");
                assert!(commits(nodes, tx), "{id} confirms {tx} without that decision");
                let (_, services) = &planned[work as usize];
                assert!(
                    services.iter().all(|it| nodes.application.0[it].reservations.contains_key(&tx)),
                    "{tx}"
                );
            }
            _ => {}
        }
    }
}

/// Returns how many reservations are confirmed.
fn judge_reservations(nodes: &Nodes, id: NodeId, may_release: bool) -> usize {
    let application = &nodes.application.0[&id];
    assert_eq!(service(nodes, id).in_flight(), 0, "{id}");
    let mut damaged = BTreeSet::<TxId>::new();
    let mut confirmed = 0;
    for (tx, held) in &application.reservations {
        match (commits(nodes, *tx), held) {
            (true, Reservation::Confirmed) => confirmed += 1,
            (true, Reservation::Released) if may_release => _ = damaged.insert(*tx),
            (false, Reservation::Released) => {}
            other => panic!("{tx} at {id}: {other:?}"),
        }
    }
    let reported = nodes.node(C).notices().iter().filter_map(|notice| match *notice {
        Left(coordinator::Notice::HeuristicDamage { tx, participant, .. }) if participant == id => Some(tx),
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(reported), damaged, "{id}");
    confirmed
}

/// The coordinator never decides, so each reservation lapses. Its release then fails until it is stuck.
fn run_periods(dice: &mut Dice) {
    let [id, ..] = SERVICES;
    let max_attempts = dice.pick(&[1, 2, 4]);
    let mut nodes = without_coordinator(max_attempts);
    application(&mut nodes, id).works = false;
    let mut unused = Vec::from_iter((1..=12).map(|number| TxId { coordinator: C, number }));
    // The time of each try, and of each attempt to release its reservation.
    let mut times = BTreeMap::new();
    for second in 0..80 {
        if let Some(tx) = (second < 40 && dice.one_in(2)).then(|| dice.take(&mut unused)).flatten() {
            nodes.deliver_to(id, C, Message::Try { tx, work: 1 });
            times.insert(tx, vec![second]);
        }
        nodes.advance(SECOND);
        times.iter_mut().for_each(|(tx, times)| {
            times.resize(1 + nodes.application.0[&id].command_counts.get(tx).unwrap_or(&0), second + 1);
        });
    }
    for (tx, times) in times {
        assert_eq!(times.len(), 1 + usize::from(max_attempts), "{tx}");
        let stuck = Right(service::Notice::Stuck { tx, attempts: max_attempts });
        assert!(nodes.node(id).notices().contains(&stuck), "{tx} is reported as stuck");
        for (pair, period) in times.windows(2).zip([LAPSE, RETRY, RETRY, RETRY]) {
            assert!((period..=2 * period).contains(&(pair[1] - pair[0])), "{tx}: {times:?}");
        }
    }
}

/// The application asks nothing after the crash, so only the start can set the timer.
fn run_crash(dice: &mut Dice) {
    let [id, ..] = SERVICES;
    let tx = TxId { coordinator: C, number: 1 };
    let mut nodes = without_coordinator(1);
    application(&mut nodes, id).asks_after_crash = false;
    nodes.deliver_to(id, C, Message::Try { tx, work: 1 });
    nodes.advance(dice.roll(0..=2 * LAPSE - 1) * SECOND);
    nodes.restart(id);
    for expected in [Reservation::Reserved, Reservation::Released] {
        nodes.advance(LAPSE * SECOND);
        assert_eq!(nodes.application.0[&id].reservations[&tx], expected, "at {:?}", nodes.now);
    }
}

fn run_outage(dice: &mut Dice) {
    // The hour takes thousands of steps, and they hardly depend on the seed.
    if !dice.one_in(8) {
        return;
    }
    let [id, ..] = SERVICES;
    let tx = TxId { coordinator: C, number: 1 };
    let mut nodes = nodes::start(&[id], dice.roll(0..=1 << 30), &mut |_| {});
    nodes.crash(C, 0);
    application(&mut nodes, id).works = false;
    nodes.deliver_to(id, C, Message::Try { tx, work: 1 });
    nodes.deliver_to(id, C, Message::Confirm { tx });
    nodes.advance(3600 * SECOND);
    application(&mut nodes, id).works = true;
    nodes.advance(10 * SECOND);
    assert_eq!(nodes.application.0[&id].reservations[&tx], Reservation::Confirmed);
}

fn without_coordinator(max_attempts: u16) -> Nodes {
    let mut nodes = nodes::start(&SERVICES[..1], 0, &mut |config| {
        config.commit.vote_timeout = Delay::exactly(SECOND);
        config.reservation_timeout = Some(Delay::exactly(LAPSE * SECOND));
        config.retry_interval = Delay::exactly(RETRY * SECOND);
        config.max_attempts = max_attempts;
    });
    nodes.crash(C, 0);
    nodes
}
