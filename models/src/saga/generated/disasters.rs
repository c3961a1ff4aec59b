//! Recoveries from an outdated disk, with the reconciliation of the runbook. The other systems of `shop.rs`
//! show whether anything was done twice, or was both paid and released.

use std::mem::take;

use quorate::saga::workflow::{Command, HoldAction, Notice, Remedy, Status, Workflow};

use super::fixture::{Backup, Fixture, SECOND};
use super::holds::reconcile;
use super::shop::{Crashed, ID, STAYS, Shop, child_of, plan_of, start};
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "after a reconciled recovery, nothing is charged twice and nothing paid is released",
    must_reach: &[DAMAGE, LOST_PAYMENT, UNDONE_CHILD, FALSE_CANCELLATION, PIVOT_IN_DOUBT],
    run,
};

const DAMAGE: &str = "a release without reconciliation does damage";
const LOST_PAYMENT: &str = "a payment is missing from the surviving disk";
const UNDONE_CHILD: &str = "a parent is cancelled because its child was undone";
const FALSE_CANCELLATION: &str = "a cancellation that never committed meets a payment";
const PIVOT_IN_DOUBT: &str = "a called pivot is found to have no effect";

struct World<'a> {
    run: &'a mut Run,
    shop: Shop,
    /// The application's table of orders and trips, which survives.
    placed: Vec<String>,
    /// Whether the operator records findings. Otherwise the run is a control, which may do damage.
    reconciles: bool,
}

fn run(run: &mut Run) {
    for reconciles in [true, true, true, false] {
        suffer_disasters(run, reconciles);
    }
}

fn suffer_disasters(run: &mut Run, reconciles: bool) {
    let shop = Shop::new(run.dice());
    let mut world = World { run, shop, placed: Vec::new(), reconciles };
    world.pass_moves(40);
    let mut backup = world.copy_disk();
    for _ in 0..world.shop.random.roll(1..=2) {
        world.pass_moves(100);
        world.shop.fixture = Fixture::recovered(backup.clone(), &mut world.shop.config);
        world.shop.calls.clear();
        world.shop.now = world.shop.now.after(SECOND * world.shop.random.pick(&[0, 1000]));
        world.pass_moves(20);
        assert!(world.shop.calls.is_empty(), "no saga may run before its release");
        // A second disaster falls back to the same copy, or to one from the middle of this reconciliation.
        while world.reconcile_all().is_err() {
            if world.shop.random.one_in(3) {
                backup = world.copy_disk();
            }
        }
        world.pass_moves(20);
        while world.shop.send(reconcile(HoldAction::Lift)).is_err() {}
        while world.reconcile_all().is_err() {}
    }
    world.heal();
    world.audit();
}

impl World<'_> {
    fn pass_moves(&mut self, max_moves: usize) {
        for _ in 0..self.shop.random.index(max_moves) {
            self.run.count_events(1);
            _ = self.next_move();
        }
    }

    /// Customers place, retry and cancel orders at any time.
    fn next_move(&mut self) -> Result<(), Crashed> {
        let random = &mut self.shop.random;
        let command = match (random.index(20), random.recent(&self.placed, 6)) {
            (0..3, _) | (_, None) => return self.place().map(drop),
            (3, Some(key)) => start(&key),
            (4, Some(key)) => Command::Cancel { id: ID, key: key.into() },
            (5..8, _) => {
                self.shop.now = self.shop.now.after(SECOND);
                Command::Tick
            }
            _ => return random.take(&mut self.shop.calls).map_or(Ok(()), |call| self.shop.carry_out(&call)),
        };
        self.shop.send(command).map(drop)
    }

    fn place(&mut self) -> Result<Option<Workflow>, Crashed> {
        let key = format!("{}-{}", self.shop.random.pick(&["order", "trip"]), self.placed.len());
        self.placed.push(key.clone());
        self.shop.ask(start(&key))
    }

    /// The disk of a follower, or of a deposed leader that has cancelled an order without committing that.
    fn copy_disk(&mut self) -> Backup {
        let Shop { fixture, config, random, now, .. } = &mut self.shop;
        let is_cancellable = |saga: &&Workflow| {
            plan_of(&saga.key) == "order" && saga.steps[0].running.is_some() && saga.progress.cause.is_none()
        };
        if let Some(order) = fixture.engine.sagas().find(is_cancellable).filter(|_| random.one_in(2)) {
            let mut deposed = fixture.clone();
            deposed.send(*now, Command::Cancel { id: ID, key: order.key.clone() });
            return deposed.backup(config, 0);
        }
        fixture.backup(config, random.index(fixture.records().len() + 1))
    }

    /// Starts what was lost, records the findings, and releases each family.
    fn reconcile_all(&mut self) -> Result<(), Crashed> {
        for key in self.placed.clone() {
            let family = self.held_family(&key)?;
            for saga in &family {
                if self.reconciles {
                    self.record_findings(saga)?;
                }
            }
            for saga in &family {
                self.expect_accepted(reconcile(HoldAction::Release(saga.key.clone())))?;
            }
        }
        // Nobody has reconciled an order that arrives now, so it must stay held.
        let holds_starts = self.shop.fixture.engine.holds_starts();
        let late = self.place()?.unwrap();
        assert_eq!(self.shop.get(&late.key)?.unwrap().status(true) == Status::Held, holds_starts);
        Ok(())
    }

    /// The held sagas of an order or a trip, children first. Starts those that have left a trace but are lost.
    fn held_family(&mut self, key: &str) -> Result<Vec<Workflow>, Crashed> {
        let parent = self.shop.ask(start(key))?;
        let mut family = Vec::new();
        for child in STAYS.map(|stay| child_of(key, stay)).iter().filter(|_| plan_of(key) == "trip") {
            let has_trace = self.shop.booking(child, "reserve").is_some();
            family.extend(if has_trace { self.shop.ask(start(child))? } else { self.shop.get(child)? });
        }
        family.extend(parent);
        family.retain(|saga| saga.status(true) == Status::Held);
        Ok(family)
    }

    fn record_findings(&mut self, saga: &Workflow) -> Result<(), Crashed> {
        let key = &*saga.key;
        let resolve = |step: &str, remedy| Command::Resolve {
            id: ID,
            key: key.into(),
            step: step.into(),
            remedy,
            unfit: Vec::new(),
        };
        if self.shop.booking(key, "charge").is_some() && saga.progress.cause.is_some() {
            self.run.reach(FALSE_CANCELLATION);
            let hidden = self.shop.ask(resolve("charge", Remedy::Done([].into())))?;
            assert_eq!(hidden, None, "a compensation must not hide a payment");
            let ended = self.shop.ask(resolve("charge", Remedy::GiveUp))?;
            assert_eq!(ended.map(|saga| saga.status(true)), Some(Status::GivenUp));
            return Ok(());
        }
        for name in &saga.outline.steps {
            let result = if STAYS.contains(&&**name) {
                self.shop.booking(&child_of(key, name), "reserve").map(|_| [].into())
            } else {
                self.shop.booking(key, name).map(|booking| booking.id.as_bytes().into())
            };
            let is_settled =
                saga.progress.done.union(saga.progress.undone).contains(saga.step_named(name).unwrap());
            if let Some(result) = result.filter(|_| !is_settled) {
                if &**name == "charge" {
                    self.run.reach(LOST_PAYMENT);
                }
                self.expect_accepted(resolve(name, Remedy::Done(result)))?;
            }
        }
        let has_undone_child = STAYS.iter().any(|stay| self.shop.is_undone(&child_of(key, stay)));
        if has_undone_child && saga.progress.cause.is_none() {
            self.run.reach(UNDONE_CHILD);
        }
        let was_compensating = has_undone_child || self.shop.is_undone(key);
        if was_compensating && self.shop.ask(reconcile(HoldAction::Cancel(key.into())))?.is_none() {
            self.run.reach(PIVOT_IN_DOUBT);
            self.expect_accepted(resolve("charge", Remedy::WithoutEffect))?;
        }
        if self.shop.is_undone(key) {
            self.expect_accepted(resolve("reserve", Remedy::Undone))?;
        }
        Ok(())
    }

    fn expect_accepted(&mut self, command: Command) -> Result<(), Crashed> {
        let reply = self.shop.send(command.clone())?;
        assert!(matches!(reply, Some(Notice::Accepted { .. })), "{command:?} has {reply:?}");
        Ok(())
    }

    fn heal(&mut self) {
        self.shop.has_faults = false;
        for _ in 0..30 {
            self.shop.now = self.shop.now.after(SECOND);
            _ = self.shop.send(Command::Tick);
            for call in take(&mut self.shop.calls) {
                _ = self.shop.carry_out(&call);
            }
        }
        self.shop.fixture.restart(&self.shop.config, 0);
    }

    /// Each order must have ended: paid with all its reservations, or unpaid with none.
    fn audit(&mut self) {
        for key in &self.placed {
            let status = self.shop.get(key).ok().flatten().map(|saga| saga.status(true));
            let is_trip = plan_of(key) == "trip";
            let reserving =
                if is_trip { STAYS.map(|stay| child_of(key, stay)).into() } else { vec![key.clone()] };
            let is_reserved =
                |key: &String| self.shop.booking(key, "reserve").is_some() && !self.shop.is_undone(key);
            let is_paid = self.shop.booking(key, "charge").is_some();
            let is_delivered = is_trip || self.shop.booking(key, "ship").is_some();
            let has_right_end = match status {
                Some(Status::Completed) => is_paid && is_delivered,
                Some(Status::Compensated) => !is_paid,
                Some(Status::GivenUp) => is_paid,
                _ => false,
            };
            if !has_right_end || reserving.iter().any(|key| is_reserved(key) != is_paid) {
                self.shop
                    .damage
                    .push(format!("{key} is {status:?}, paid: {is_paid}, or has the wrong reservations"));
            }
        }
        if self.reconciles {
            assert_eq!(self.shop.damage, [""; 0]);
            assert_eq!(self.shop.fixture.engine.open_sagas(), 0, "every child must end too");
        } else if !self.shop.damage.is_empty() {
            self.run.reach(DAMAGE);
        }
    }
}
