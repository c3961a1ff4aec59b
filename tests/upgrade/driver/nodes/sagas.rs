//! Orders, and trips whose children are started by hand, as the guide of the last release shows.
//!
//! The key of a saga says where it gets stuck: see `PARKED`. The orders of the load have their value as key.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use super::quorate::driver::sagas::{Error, Failure, Filter, Report, Saga, Sagas, Setup, Status, Step};
use super::quorate::id::NodeId;
use super::quorate::saga::{Policy, Resolution};
use super::shared::{CLUSTER, hand_over, hold_level, members, stop};
use super::step_key;
use crate::cluster::{Boot, Fallible, Node, retry, wait_until};
use crate::history::{Item, Outcome, Release, is_refused};
use crate::outside::{PARKED, SagaNode, Shop};

const PAUSE: Duration = Duration::from_millis(500);

type Trip = Vec<String>;

/// The steps of one start of a node.
#[derive(Clone)]
struct Steps {
    shop: Arc<Shop>,
    release: Release,
}

impl Steps {
    fn record(&self, saga: &str, action: &str, key: String) {
        let mut calls = self.shop.calls.lock().unwrap();
        let calls = calls.entry((saga.to_owned(), action.to_owned())).or_default();
        calls.call_keys.insert(key);
        calls.callers.insert(self.release);
    }

    /// Returns `key` until the repair, and then `None`, which matches no parked saga.
    fn parked<'a>(&self, key: &'a str) -> Option<&'a str> {
        (!self.shop.is_repaired.load(SeqCst)).then_some(key)
    }

    fn reserve(&self, step: Step<Item>) -> Result<Item, Failure> {
        self.record(step.key(), "reserve", step.call_key());
        Ok(step.input.clone())
    }

    fn release(&self, step: Step<Item>) -> Result<(), Failure> {
        self.record(step.key(), "release", step.call_key());
        // A compensation finds the request of its step by this key.
        self.record(step.key(), "reserve", step_key(&step));
        if self.parked(step.key()) == Some("compensating") { Err(Failure::not_yet(PAUSE)) } else { Ok(()) }
    }

    fn charge(&self, step: Step<Item>) -> Result<(), Failure> {
        self.record(step.key(), "charge", step.call_key());
        // A slow call, so that most restarts interrupt one.
        thread::sleep(Duration::from_millis(20));
        match self.parked(step.key()) {
            Some("mid-call") => {
                thread::sleep(PAUSE);
                Err(Failure::not_yet(Duration::ZERO))
            }
            Some("polling") => Err(Failure::not_yet(PAUSE)),
            Some("retrying") => Err("the bank is down".into()),
            Some("paused") => Ok(step.result("a typo")?),
            _ if is_refused(step.input.value) => Err(Failure::refused("the card has expired")),
            _ => Ok(()),
        }
    }

    fn ship(&self, step: Step<Item>) -> Result<Item, Failure> {
        self.record(step.key(), "ship", step.call_key());
        match self.parked(step.key()) {
            Some("stuck" | "given-up") => Err(Failure::refused("no carrier")),
            _ => Ok(step.result("reserve")?),
        }
    }

    fn order(&self) -> Saga<Item> {
        let [a, b, c, d] = [(); 4].map(|()| self.clone());
        Saga::new("order")
            .blocking_step("reserve", move |step| a.reserve(step), move |step, _| b.release(step))
            .blocking_step_without_undo("needs approval", |step| Ok(step.key() == "waiting"))
            .signal::<()>("approval", Duration::MAX)
            .only_if("needs approval")
            .sleep("cooling off", Duration::from_millis(20))
            .blocking_pivot("charge", move |step| c.charge(step))
            .policy(retry_soon)
            .blocking_retriable("ship", move |step| d.ship(step))
    }

    fn stay(&self) -> Saga<String> {
        let [a, b] = [(); 2].map(|()| self.clone());
        let book = move |step: Step<String>| {
            a.record(step.key(), "book", step.call_key());
            Ok(format!("a room in {}", step.input))
        };
        let cancel = move |step: Step<String>, _| {
            b.record(step.key(), "cancel", step.call_key());
            Ok(())
        };
        Saga::new("stay").blocking_step("book", book, cancel).signal::<()>("confirm", Duration::MAX)
    }

    fn trip(&self) -> Saga<Trip> {
        let [a, b, c] = [(); 3].map(|()| self.clone());
        let charge = move |step: Step<Trip>| {
            c.record(step.key(), "charge", step.call_key());
            match c.parked(step.key()) {
                Some(_) => Err(Failure::not_yet(PAUSE)),
                None if step.key() == "doomed-trip" => Err(Failure::refused("the card has expired")),
                None => Ok(()),
            }
        };
        Saga::new("trip")
            .blocking_step("stay", move |step| a.await_child(step), move |step, _| b.undo_child(step))
            .for_each(Trip::len)
            .blocking_pivot("charge", charge)
            .blocking_retriable("confirm", confirm_child)
            .for_each(Trip::len)
    }

    fn child(&self, step: &Step<Trip>) -> Result<Report, Error> {
        step.sagas()?.start_or_get(&self.stay(), &child_key(step), &step.input[step.item()]).wait()
    }

    fn await_child(&self, step: Step<Trip>) -> Result<String, Failure> {
        let child = self.child(&step)?;
        match child.status() {
            Status::Running => match child.result("book") {
                Err(Error::NoResult { .. }) => Err(Failure::not_yet(PAUSE)),
                room => Ok(room?),
            },
            Status::Completed | Status::Compensated | Status::GivenUp => Err(Failure::refused(child)),
            _ => Err(Failure::not_yet(PAUSE)),
        }
    }

    fn undo_child(&self, step: Step<Trip>) -> Result<(), Failure> {
        let mut child = self.child(&step)?;
        if child.status() == Status::Running {
            child = step.sagas()?.cancel(child.key()).wait()?;
        }
        match child.status() {
            Status::Compensated => Ok(()),
            Status::Completed | Status::GivenUp => Err(Failure::refused(child)),
            _ => Err(Failure::not_yet(PAUSE)),
        }
    }
}

fn child_key(step: &Step<Trip>) -> String {
    format!("{}/stay/{}", step.key(), step.item())
}

fn confirm_child(step: Step<Trip>) -> Result<(), Failure> {
    let child = step.sagas()?.get(&child_key(&step)).wait()?;
    match child.status() {
        Status::Running => Ok(step.sagas()?.signal(child.key(), "confirm", &()).wait().map(drop)?),
        Status::Completed => Ok(()),
        Status::Compensated | Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

fn retry_soon(policy: &mut Policy) {
    policy.backoff = PAUSE;
    policy.max_backoff = PAUSE;
    policy.max_attempts = 10_000;
}

pub struct Orchestrator {
    sagas: Sagas,
    steps: Steps,
    order: Saga<Item>,
    is_replicated: bool,
}

pub fn start(boot: &Boot, shop: &Arc<Shop>) -> Fallible<Arc<Orchestrator>> {
    let steps = Steps { shop: Arc::clone(shop), release: boot.release };
    let order = steps.order();
    let mut setup = Setup::new().with(&order).with(&steps.trip()).with(&steps.stay());
    let is_replicated = boot.addresses.len() > 1;
    if is_replicated {
        setup = setup.replicated(CLUSTER, NodeId(boot.me), members(boot));
    }
    hold_level(boot, &mut setup.max_level);
    super::tune_sagas(&mut setup.config);
    // The saga `mid-call` is interrupted by almost every restart and handover.
    setup.config.max_restarts = u16::MAX;
    if boot.is_first {
        setup.create(&boot.directory)?;
    }
    Ok(Arc::new(Orchestrator { sagas: setup.start(&boot.directory)?, steps, order, is_replicated }))
}

impl Node for Orchestrator {
    fn submit(&self, value: u64) -> Outcome {
        let Ok(report) = self.sagas.run(&self.order, &value.to_string(), &Item::new(value)).wait() else {
            return Outcome::Unknown;
        };
        if is_refused(value) {
            assert_eq!(report.status(), Status::Compensated);
            return Outcome::NoEffect;
        }
        assert_eq!(report.status(), Status::Completed);
        assert_eq!(report.result::<Item>("ship").unwrap().checked(), value);
        Outcome::Done
    }

    /// The reservations that were not released.
    fn effects(&self, last: u64) -> Fallible<Vec<u64>> {
        let open = self.sagas.list(Filter::Open, None, 100).wait()?;
        if let Some(report) = open.iter().find(|report| report.key().parse::<u64>().is_ok()) {
            return Err(format!("the order {} is still {:?}", report.key(), report.status()).into());
        }
        let calls = self.steps.shop.calls.lock().unwrap();
        for (action, calls) in calls.iter() {
            assert_eq!(calls.call_keys.len(), 1, "the call key of {action:?} has changed: {calls:?}");
        }
        let has_run = |value: &u64, action: &str| calls.contains_key(&(value.to_string(), action.to_owned()));
        let reserved =
            Vec::from_iter((1..=last).filter(|it| has_run(it, "reserve") && !has_run(it, "release")));
        assert_eq!(reserved, Vec::from_iter((1..=last).filter(|it| has_run(it, "ship"))));
        Ok(reserved)
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self.sagas, is_graceful);
    }

    fn hand_over(&self, to: u64) -> bool {
        !self.is_replicated || hand_over!(self.sagas.cluster(), NodeId(to))
    }

    fn levels(&self) -> Vec<u32> {
        vec![self.sagas.cluster().health().status.level]
    }
}

impl SagaNode for Orchestrator {
    fn park(&self) {
        let cities = vec!["Rome".to_owned(), "Oslo".to_owned()];
        for (key, _, end) in PARKED.into_iter().filter(|(key, ..)| !key.contains('/')) {
            let item = Item::new(if end == "Compensated" { 5 } else { 1 });
            retry(key, || match key.ends_with("trip") {
                true => self.sagas.start(&self.steps.trip(), key, &cities).wait(),
                false => self.sagas.start(&self.order, key, &item).wait(),
            });
        }
        // The request is refused until the saga is stuck.
        wait_until("giving up", || {
            _ = self.sagas.give_up("given-up", "ship").wait();
            self.status("given-up").is_ok_and(|status| status == "GivenUp")
        });
    }

    fn resume(&self) {
        retry("the approval", || self.sagas.signal("waiting", "approval", &()).wait());
        wait_until("the resolution", || {
            _ = self.sagas.resolve("stuck", "ship", Resolution::Retry).wait();
            self.status("stuck").is_ok_and(|status| status != "Stuck")
        });
    }

    fn status(&self, key: &str) -> Result<String, String> {
        let report = self.sagas.get(key).wait().map_err(|error| error.to_string())?;
        Ok(format!("{:?}", report.status()))
    }
}
