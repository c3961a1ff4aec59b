//! The saga of an order, and the unreliable services behind its steps. They outlive all nodes, deduplicate as the manual demands, and
//! check the promises of the adapter at each call.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::driver::sagas::{Failure, Report, Saga, Status, Step};
use quorate::saga::Policy;
use quorate::testing::simulation::{HostId, Sim};
use quorate::time::Delay;

const RESERVE: &str = "reserve";
const INSURE: &str = "insure";
pub const APPROVAL: &str = "approval";
const CHARGE: &str = "charge";
const SHIP: &str = "ship";
const STEPS: [&str; 4] = [RESERVE, INSURE, CHARGE, SHIP];
const BLOCKING_STEPS: [&str; 2] = [INSURE, CHARGE];

const USUAL_LATENCY: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_millis(500);
pub const LONGEST_LATENCY: Duration = Duration::from_secs(2);
pub const POLL_PAUSE: Duration = Duration::from_millis(500);
const COOLING_OFF: Duration = Duration::from_millis(200);
const APPROVAL_DEADLINE: Duration = Duration::from_secs(1);
/// During the faults, one in this many ways to or from a service fails. Refusals are as rare.
const RARITY: u64 = 12;

/// An input or a signal: the number of the request that has carried it.
pub type Token = u64;
/// The result of a step: the number of the call that has returned it.
type Receipt = u32;

#[derive(Clone)]
pub struct Shop {
    sim: Sim,
    /// By the key of the saga.
    orders: Arc<Mutex<BTreeMap<String, Order>>>,
    /// The call key of each effect.
    call_keys: Arc<Mutex<BTreeMap<Effect, String>>>,
    /// The orders and steps that have answered "not yet", and await a wake.
    polling: Arc<Mutex<Vec<(String, &'static str)>>>,
}

/// What one call key stands for.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Effect {
    order: String,
    step: &'static str,
    is_undo: bool,
}

type Order = BTreeMap<&'static str, Booking>;

/// What a service knows about one step of one order.
#[derive(Debug, Default)]
struct Booking {
    state: State,
    key: Option<String>,
    calls: BTreeSet<u32>,
    running: BTreeSet<HostId>,
    returned: BTreeSet<Receipt>,
    /// The result that later steps, the compensation and reports have received.
    recorded: Option<Receipt>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum State {
    #[default]
    Absent,
    Done,
    /// It is refused or compensated, so no later request has an effect.
    Barred,
}

impl Booking {
    fn observe(&mut self, receipt: Receipt) {
        assert!(self.returned.contains(&receipt), "no call has returned {receipt}: {self:?}");
        assert_eq!(*self.recorded.get_or_insert(receipt), receipt, "a recorded result has changed");
    }
}

impl Shop {
    pub fn new(sim: Sim) -> Self {
        Self { sim, orders: Arc::default(), call_keys: Arc::default(), polling: Arc::default() }
    }

    pub fn saga(&self) -> Saga<Token> {
        let sim = self.sim;
        let policy = |policy: &mut Policy| {
            policy.timeout = Delay::exactly(TIMEOUT);
            policy.max_attempts = sim.vary("max_attempts", policy.max_attempts, &[1, 2]);
            policy.max_undo_attempts = sim.vary("max_undo_attempts", policy.max_undo_attempts, &[1, 2]);
        };
        let run = |name| {
            let shop = self.clone();
            move |step| shop.clone().run(name, step)
        };
        let undo = |name| {
            let shop = self.clone();
            move |step, receipt| shop.clone().undo(name, step, receipt)
        };
        let run_blocking = |name| {
            let run = run(name);
            move |step| sim.block_on(run(step))
        };
        let revoke = undo(INSURE);
        Saga::new("order")
            .step(RESERVE, run(RESERVE), undo(RESERVE))
            .policy(policy)
            .blocking_step(INSURE, run_blocking(INSURE), move |step, receipt| {
                sim.block_on(revoke(step, receipt))
            })
            .policy(policy)
            .after(&[])
            .sleep("cooling off", COOLING_OFF)
            .after(&[RESERVE, INSURE])
            .signal::<Token>(APPROVAL, APPROVAL_DEADLINE)
            .blocking_pivot(CHARGE, run_blocking(CHARGE))
            .policy(policy)
            .retriable(SHIP, run(SHIP))
            .policy(policy)
    }

    /// Compares the report of an ended saga with its effects.
    pub fn judge(&self, report: &Report) {
        let is_completed = report.status() == Status::Completed;
        assert!(is_completed || report.status() == Status::Compensated, "a saga has not ended: {report}");
        for name in STEPS {
            self.edit(report.key(), name, |booking| {
                let is_done = booking.state == State::Done;
                assert!(is_done == is_completed, "{name} is {:?}, but the report is {report}", booking.state);
                report.result(name).into_iter().for_each(|receipt| booking.observe(receipt));
            });
        }
    }

    /// An order and its step that has answered "not yet". It may have moved on since.
    pub fn take_polling(&self) -> Option<(String, &'static str)> {
        self.polling.lock().unwrap().pop()
    }

    pub fn is_idle(&self) -> bool {
        self.orders().values().flat_map(Order::values).all(|booking| booking.running.is_empty())
    }

    async fn run(self, name: &'static str, step: Step<Token>) -> Result<Receipt, Failure> {
        let _call = self.begin(name, &step);
        assert_eq!(step.call_key(), step.step_key());
        let earlier_steps = match name {
            CHARGE => &[RESERVE, INSURE][..],
            SHIP => &[CHARGE],
            _ => &[],
        };
        for earlier in earlier_steps {
            self.edit(step.key(), earlier, |booking| booking.observe(step.result(earlier).unwrap()));
        }
        self.travel(name).await?;
        let state = self.edit(step.key(), name, |booking| {
            match booking.state {
                State::Absent if name != SHIP && self.misbehaves() => booking.state = State::Barred,
                State::Absent => booking.state = State::Done,
                State::Done => self.sim.count("step deduplicated"),
                State::Barred => {}
            }
            booking.state
        });
        self.travel(name).await?;
        if state == State::Barred {
            return Err(Failure::refused("sold out"));
        }
        self.poll(name, &step, "step polls")?;
        self.edit(step.key(), name, |booking| booking.returned.insert(step.call_number()));
        Ok(step.call_number())
    }

    async fn undo(
        self,
        name: &'static str,
        step: Step<Token>,
        receipt: Option<Receipt>,
    ) -> Result<(), Failure> {
        let _call = self.begin(name, &step);
        assert_ne!(step.call_key(), step.step_key());
        self.edit(step.key(), name, |booking| match receipt {
            Some(receipt) => booking.observe(receipt),
            None => {
                assert_eq!(booking.recorded, None, "a compensation lacks the recorded result");
                self.sim.count("unknown outcome compensated");
            }
        });
        self.travel(name).await?;
        self.poll(name, &step, "compensation polls")?;
        self.edit(step.key(), name, |booking| booking.state = State::Barred);
        self.travel(name).await
    }

    fn begin(&self, name: &'static str, step: &Step<Token>) -> Call<'_> {
        let host = self.sim.host();
        let key = step.step_key();
        self.check_call_key(name, step);
        self.sim.note(format_args!("call {} of {name} for {}", step.call_number(), step.key()));
        self.edit(step.key(), name, |booking| {
            let first_key = booking.key.get_or_insert_with(|| key.clone());
            assert!(*first_key == key, "a new key repeats an effect: {step:?}");
            assert!(booking.running.insert(host), "two calls overlap in one process: {step:?}");
            assert!(booking.calls.insert(step.call_number()), "a call number repeats: {step:?}");
        });
        Call { shop: self, order: step.key().to_owned(), name, host }
    }

    /// A real service deduplicates by the call key alone. So each effect needs one of its own, which never changes.
    fn check_call_key(&self, name: &'static str, step: &Step<Token>) {
        let key = step.call_key();
        let effect = Effect { order: step.key().to_owned(), step: name, is_undo: key != step.step_key() };
        let mut call_keys = self.call_keys.lock().unwrap_or_else(PoisonError::into_inner);
        for (other, its_key) in call_keys.iter() {
            assert_eq!(
                *other == effect,
                *its_key == key,
                "{effect:?} has {key}, and {other:?} has {its_key}"
            );
        }
        call_keys.insert(effect, key);
    }

    /// The way of a request to a service, or that of its reply.
    async fn travel(&self, name: &str) -> Result<(), Failure> {
        self.sim.delay(USUAL_LATENCY).await;
        match self.misbehaves().then(|| self.sim.random(0..5)) {
            None => {}
            Some(0 | 1) => return Err("the connection broke".into()),
            // Unlike `panic!`, this does not fail the run.
            Some(2) => resume_unwind(Box::new("on purpose")),
            // A blocking function that never returned would keep its saga from ending.
            Some(_) if BLOCKING_STEPS.contains(&name) => self.sim.sleep(LONGEST_LATENCY).await,
            Some(_) => pending().await,
        }
        Ok(())
    }

    /// Sometimes answers "not yet", and counts that as `path`.
    fn poll(&self, name: &'static str, step: &Step<Token>, path: &'static str) -> Result<(), Failure> {
        if !self.misbehaves() {
            return Ok(());
        }
        self.sim.count(path);
        self.polling.lock().unwrap().push((step.key().to_owned(), name));
        Err(Failure::not_yet(POLL_PAUSE))
    }

    fn misbehaves(&self) -> bool {
        self.sim.faults_continue() && self.sim.one_in(RARITY)
    }

    fn edit<T>(&self, order: &str, name: &'static str, edit: impl FnOnce(&mut Booking) -> T) -> T {
        edit(self.orders().entry(order.to_owned()).or_default().entry(name).or_default())
    }

    fn orders(&self) -> MutexGuard<'_, BTreeMap<String, Order>> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A function that has not returned, panicked or been dropped.
struct Call<'a> {
    shop: &'a Shop,
    order: String,
    name: &'static str,
    host: HostId,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.shop.edit(&self.order, self.name, |booking| booking.running.remove(&self.host));
    }
}
