//! A shop for `disasters.rs`: orders, trips whose stays are child sagas, and the other systems that they call.
//!
//! The other systems survive every disaster. They deduplicate by call key, and note any damage.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::saga::workflow::{
    Call, Command, Config, Notice, Plan, PlanStep, Returned, Status, WallTime, Work, Workflow,
};
use quorate::saga::{Action, Kind, StepId, Version};

use super::fixture::{Fixture, SECOND, START, calls_in, config_of};
use crate::generated::dice::Dice;

pub(super) const ID: RequestId = RequestId(1);
/// The steps of a trip that each start a child.
pub(super) const STAYS: [&str; 2] = ["rome", "oslo"];

/// The engine has crashed, so a request has an unknown outcome.
pub(super) struct Crashed;

/// What one step of one saga has done in another system.
#[derive(Debug)]
pub(super) struct Booking {
    /// The call key of the step, which also serves as its result.
    pub(super) id: String,
    /// The call key of its compensation.
    pub(super) undone_by: Option<String>,
}

pub(super) struct Shop {
    pub(super) random: Dice,
    pub(super) config: Config,
    pub(super) fixture: Fixture,
    pub(super) now: WallTime,
    pub(super) calls: Vec<Call>,
    pub(super) has_faults: bool,
    pub(super) damage: Vec<String>,
    /// By the key of the saga and the name of the step.
    bookings: BTreeMap<(String, String), Booking>,
}

/// A key begins with the name of its plan: `order-3`, `trip-4`, and for a child `stay-rome-trip-4`.
pub(super) fn plan_of(key: &str) -> &str {
    key.split('-').next().unwrap()
}

pub(super) fn child_of(trip: &str, stay: &str) -> String {
    format!("stay-{stay}-{trip}")
}

pub(super) fn start(key: &str) -> Command {
    Command::start(ID, key.into(), plan_of(key).into(), Version(1), [].into(), Vec::new())
}

fn plans() -> Vec<Plan> {
    use Kind::{Compensatable, Pivot, Retriable};

    let step = |name, kind, after: &[u8]| {
        let mut step = PlanStep::new(name, kind, Work::Call, after.iter().copied().map(StepId).collect());
        step.policy.backoff = SECOND;
        step.policy.max_backoff = SECOND;
        step.policy.max_attempts = 1000;
        step.policy.max_undo_attempts = 1000;
        step
    };
    let order =
        vec![step("reserve", Compensatable, &[]), step("charge", Pivot, &[0]), step("ship", Retriable, &[1])];
    let mut trip = Vec::from(STAYS.map(|stay| step(stay, Compensatable, &[])));
    trip.extend([step("charge", Pivot, &[0, 1]), step("confirm", Retriable, &[2])]);
    let confirmed = PlanStep::new("confirmed", Compensatable, Work::Signal(Duration::MAX), vec![StepId(0)]);
    let stay = vec![step("reserve", Compensatable, &[]), confirmed];
    let deadline = Some(60 * SECOND);
    let plans = [("order", deadline, order), ("trip", deadline, trip), ("stay", None, stay)];
    plans.map(|(name, deadline, steps)| Plan::new(name, Version(1), deadline, steps).unwrap()).into()
}

impl Shop {
    pub(super) fn new(mut random: Dice) -> Self {
        let mut config = config_of(plans());
        config.max_restarts = 1000;
        config.set_sagas_per_block(random.pick(&[0, 2]));
        config.set_log_entries_per_saga(random.pick(&[0, 16]));
        Self {
            random,
            fixture: Fixture::new(&config),
            config,
            now: START,
            calls: Vec::new(),
            has_faults: true,
            damage: Vec::new(),
            bookings: BTreeMap::new(),
        }
    }

    /// Sends a command, and returns its reply. The engine may crash with any prefix of the records.
    pub(super) fn send(&mut self, command: Command) -> Result<Option<Notice>, Crashed> {
        let notices = self.fixture.send(self.now, command);
        if self.has_faults && self.random.one_in(100) {
            let lost_records = self.random.index(self.fixture.records().len() + 1);
            self.fixture.restart(&self.config, lost_records);
            self.calls.clear();
            return Err(Crashed);
        }
        let reply =
            notices.iter().find(|notice| !matches!(notice, Notice::Call(_) | Notice::Settled(_))).cloned();
        self.calls.extend(calls_in(notices));
        Ok(reply)
    }

    /// The saga in the reply, unless the command was refused.
    pub(super) fn ask(&mut self, command: Command) -> Result<Option<Workflow>, Crashed> {
        Ok(match self.send(command)? {
            Some(Notice::Accepted { saga, .. }) => Some(Workflow::clone(&saga)),
            _ => None,
        })
    }

    pub(super) fn get(&mut self, key: &str) -> Result<Option<Workflow>, Crashed> {
        self.ask(Command::Get { id: ID, key: key.into() })
    }

    pub(super) fn booking(&self, key: &str, step: &str) -> Option<&Booking> {
        self.bookings.get(&(key.to_owned(), step.to_owned()))
    }

    pub(super) fn is_undone(&self, key: &str) -> bool {
        self.booking(key, "reserve").is_some_and(|booking| booking.undone_by.is_some())
    }

    /// Runs the function of a call, and answers it. The answer may be lost after the effect.
    pub(super) fn carry_out(&mut self, call: &Call) -> Result<(), Crashed> {
        assert_ne!(call.saga.status(true), Status::Held, "a held saga must make no call");
        let step = &*call.saga.outline.steps[usize::from(call.step.0)];
        let mut returned = match (step, call.action) {
            ("confirm", _) => self.confirm_children(&call.saga.key)?,
            (_, action) if STAYS.contains(&step) => {
                self.follow_child(&child_of(&call.saga.key, step), action)?
            }
            (_, Action::Do) => self.book(call, step),
            _ => self.undo(call),
        };
        if self.has_faults && self.random.one_in(6) {
            returned = Returned::Failed("timed out".into());
        }
        self.send(call.answer(returned)).map(drop)
    }

    fn book(&mut self, call: &Call, step: &str) -> Returned {
        let key = &*call.saga.key;
        let is_declined = if step == "charge" {
            key.ends_with(['0', '3', '6'])
        } else {
            key.starts_with("stay-oslo") && key.ends_with(['1', '5'])
        };
        if is_declined {
            return Returned::Refused("declined".into());
        }
        let new = || Booking { id: call.call_key(), undone_by: None };
        let booking = self.bookings.entry((key.to_owned(), step.to_owned())).or_insert_with(new);
        if booking.id != call.call_key() {
            self.damage.push(format!("{step} of {key} has run twice"));
        } else if booking.undone_by.is_some() {
            return Returned::Refused("already undone".into());
        }
        Returned::Done(call.call_key().as_bytes().into())
    }

    /// Undoes the reservation that the step's result names or, without a result, its idempotency key.
    fn undo(&mut self, call: &Call) -> Returned {
        let key = &*call.saga.key;
        let result = call.saga.step(call.step).unwrap().result.as_deref();
        let id = result.map_or_else(|| call.step_key().into_bytes(), Vec::from);
        let booking = self.bookings.get_mut(&(key.to_owned(), "reserve".to_owned()));
        if let Some(booking) = booking.filter(|booking| booking.id.as_bytes() == id)
            && *booking.undone_by.get_or_insert_with(|| call.call_key()) != call.call_key()
        {
            self.damage.push(format!("{key} was refunded twice"));
        }
        Returned::Done([].into())
    }

    /// A parent's step or its compensation, as in the guide. A held child means "not yet".
    fn follow_child(&mut self, key: &str, action: Action) -> Result<Returned, Crashed> {
        let mut child = self.ask(start(key))?;
        if action == Action::Undo {
            child = self.ask(Command::Cancel { id: ID, key: key.into() })?;
        }
        let progress = child.map(|child| (child.status(true), child.steps[0].result.is_some()));
        Ok(match (action, progress) {
            (Action::Do, Some((Status::Running | Status::Completed, true)))
            | (Action::Undo, Some((Status::Compensated, _))) => Returned::Done([].into()),
            (Action::Do, Some((Status::Compensated, _))) => Returned::Refused("no room".into()),
            _ => Returned::NotYet(SECOND),
        })
    }

    fn confirm_children(&mut self, trip: &str) -> Result<Returned, Crashed> {
        for stay in STAYS {
            let key = child_of(trip, stay).into();
            let signal = Command::Signal {
                id: ID,
                key,
                step: "confirmed".into(),
                value: [].into(),
                unfit: Vec::new(),
            };
            if self.ask(signal)?.is_none() {
                return Ok(Returned::NotYet(SECOND));
            }
        }
        Ok(Returned::Done([].into()))
    }
}
