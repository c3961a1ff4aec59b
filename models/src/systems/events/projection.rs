//! Projections: runners of several versions update one view, while a writer appends.
//!
//! A transaction of the view is one action. Its runner may have read the batch at any earlier time.

use quorate::events::projection::{Change, Checkpoint, ProjectionError, Slot};
use quorate::events::{Append, EventAnswer, EventCommand, EventId, EventLimits, EventLog, EventPosition};
use quorate::events::{EventQuery, ExpectedVersion, NewEvent};
use quorate::internal::events::{self as machines, Outcome, ViewProgress};
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

use super::caller::Caller;

const FOLD: &str = "a view is the fold of exactly the events up to its checkpoint";
const OWN_WRITE: &str = "a reader that has waited for an event always finds it";
const FOLLOWS: &str = "a runner reads the events after its checkpoint, until it is superseded";
const CAUGHT_UP: &str = "the highest version is live, with all events";

/// The checks of projections.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    Protocol::new("projection", "Young 2010, CQRS Documents")
        .model_world(
            "two-runners",
            "one version twice; a writer, a crash, and a database that is emptied",
            |_| (Runners { wipes: 1, ..Runners::new(&[1, 1], 1, 1) }, Scope::new(3).crashes(1)),
        )
        .model_world("rebuilds", "three versions at once", |_| {
            (Runners { page_bytes: 1, ..Runners::new(&[1, 2, 3], 2, 0) }, Scope::new(3))
        })
        .model_world("restored", "the live copy has events that the log has lost", |_| {
            let tables = Tables { checkpoint: "1@9".parse().unwrap_or_default(), ..Tables::default() };
            (Runners { tables, page_bytes: 1, ..Runners::new(&[2], 2, 0) }, Scope::new(1).failures(1))
        })
        .model_simulated::<Runners>()
}

/// The runners, their database, and the writer, which is the last client.
#[derive(Clone, Debug, Hash)]
pub struct Runners {
    runners: Vec<Runner>,
    tables: Tables,
    /// The events in the log at the start, and those that the writer has sent or will send.
    prepared: u8,
    written: u8,
    unwritten: u8,
    is_writing: bool,
    /// A batch ends with its page.
    page_bytes: u32,
    /// How often the database may still lose everything.
    wipes: u8,
    /// The highest position for which a wait would have ended.
    awaited: EventPosition,
}

#[derive(Clone, Debug, Default, Hash)]
struct Tables {
    /// Each event, with the version of the fold that has applied it.
    live: Vec<(u32, EventPosition)>,
    rebuilt: Vec<(u32, EventPosition)>,
    checkpoint: Checkpoint,
}

#[derive(Clone, Debug, Hash)]
struct Runner {
    version: u32,
    machine: machines::Runner,
    caller: Caller,
    phase: Phase,
    /// The result of its last update.
    checkpoint: Checkpoint,
    /// The runner starts once the writer has sent this many events.
    starts_after: u8,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    Updating,
    Reading,
    Superseded,
}

/// What a client does next.
#[derive(Clone, Copy, Debug, Hash)]
#[allow(missing_docs, clippy::exhaustive_enums, reason = "only the checker sees it")]
pub enum Action {
    Append,
    Wipe,
    Poll,
    /// Applies this many events of the batch.
    Update(usize),
}

impl Runner {
    fn new(version: u32, starts_after: u8) -> Self {
        Self {
            version,
            machine: machines::Runner::new(version),
            caller: Caller::default(),
            phase: Phase::Updating,
            checkpoint: Checkpoint::default(),
            starts_after,
        }
    }

    fn step(&mut self, outcome: Outcome, cx: &mut Client<'_, Runners>) {
        let has_events = matches!(outcome, Outcome::Answered(EventAnswer::Scan(_)));
        self.phase = match self.caller.drive(outcome, (), cx, |outcome| self.machine.step::<()>(outcome)) {
            None => Phase::Reading,
            Some(Ok(())) => {
                let (changes, _) = self.machine.batch().plan(self.checkpoint);
                cx.ensure(!has_events || changes.iter().any(|it| matches!(it, Change::Apply(..))), FOLLOWS);
                Phase::Updating
            }
            Some(Err(error)) => {
                cx.ensure(matches!(error, ProjectionError::Superseded { .. }), FOLLOWS);
                // The state of a runner that has ended does not matter.
                *self = Self::new(self.version, self.starts_after);
                Phase::Superseded
            }
        };
    }
}

impl Runners {
    fn new(versions: &[u32], prepared: u8, unwritten: u8) -> Self {
        Self {
            runners: versions.iter().map(|version| Runner::new(*version, 0)).collect(),
            tables: Tables::default(),
            prepared,
            written: 0,
            unwritten,
            is_writing: false,
            page_bytes: EventLimits::default().page_bytes,
            wipes: 0,
            awaited: EventPosition::START,
        }
    }

    fn update(&mut self, cx: &mut Client<'_, Self>) {
        let runner = &mut self.runners[cx.id()];
        let tables = &mut self.tables;
        let (changes, checkpoint) = runner.machine.batch().plan(tables.checkpoint);
        for change in changes {
            match change {
                Change::Reset => tables.rebuilt.clear(),
                Change::Apply(Slot::Live, event) => tables.live.push((runner.version, event.position)),
                Change::Apply(Slot::Rebuilt, event) => tables.rebuilt.push((runner.version, event.position)),
                Change::Swap => tables.live = std::mem::take(&mut tables.rebuilt),
            }
        }
        tables.checkpoint = checkpoint;
        runner.checkpoint = checkpoint;
        // Readers wait for each event of the log.
        let progress = ViewProgress { position: runner.machine.updated(checkpoint), has_stopped: false };
        let positions = (1..=self.prepared + self.written).map(|position| EventPosition(position.into()));
        self.awaited = positions.filter(|it| progress.verdict(*it).is_some()).fold(self.awaited, Ord::max);
        runner.step(Outcome::Begin, cx);
    }
}

/// The position of each event.
fn positions(log: &EventLog) -> impl Iterator<Item = EventPosition> {
    let last = if let EventAnswer::Last(last) = log.query(EventQuery::Last) { last.0 } else { 0 };
    (1..=last).map(EventPosition)
}

fn append(id: u8) -> EventCommand {
    EventCommand::Append(Append::new(
        "s",
        ExpectedVersion::Any,
        [NewEvent::with_id(EventId(id.into()), "", [])],
    ))
}

impl Model for Runners {
    type State = EventLog;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, client: usize, _: Time) -> Vec<Action> {
        let runner = self.runners.get(client);
        if runner.is_some_and(|runner| runner.starts_after > self.written) {
            return vec![];
        }
        let written = EventPosition((self.prepared + self.written).into());
        match runner {
            Some(Runner { phase: Phase::Updating, machine, .. }) => {
                let (changes, _) = machine.batch().plan(self.tables.checkpoint);
                vec![Action::Update(changes.iter().filter(|it| matches!(it, Change::Apply(..))).count())]
            }
            // A subscription reads again only after a wake-up.
            Some(it) if it.caller.is_paused() && it.checkpoint.position_of(it.version) != Some(written) => {
                vec![Action::Poll]
            }
            Some(_) => vec![],
            None => {
                [(self.unwritten > 0 && !self.is_writing, Action::Append), (self.wipes > 0, Action::Wipe)]
                    .into_iter()
                    .filter_map(|(is_possible, action)| is_possible.then_some(action))
                    .collect()
            }
        }
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        match action {
            Action::Append => {
                cx.write((), append(self.prepared + self.written));
                (self.written, self.unwritten, self.is_writing) =
                    (self.written + 1, self.unwritten - 1, true);
            }
            Action::Wipe => {
                (self.wipes, self.tables, self.awaited) =
                    (self.wipes - 1, Tables::default(), EventPosition::START);
            }
            Action::Poll => {
                let runner = &mut self.runners[cx.id()];
                if let Some(outcome) = runner.caller.proceed((), cx) {
                    runner.step(outcome, cx);
                }
            }
            Action::Update(_) => self.update(cx),
        }
    }

    fn reply(&mut self, (): (), reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        let Some(runner) = self.runners.get_mut(cx.id()) else { return self.is_writing = false };
        // A read that fails has reached its deadline, and the runner must begin again.
        if let Some(outcome) = runner.caller.receive(reply).or_else(|| runner.caller.give_up()) {
            runner.step(outcome, cx);
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match self.runners.get_mut(cx.id()) {
            Some(runner) => *runner = Runner::new(runner.version, runner.starts_after),
            None => self.is_writing = false,
        }
    }

    fn prepared(&self) -> Vec<EventCommand> {
        let mut limits = EventLimits::default();
        limits.page_bytes = self.page_bytes;
        [EventCommand::SetLimits(limits)].into_iter().chain((0..self.prepared).map(append)).collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FOLD, |view| {
                let Tables { live, rebuilt, checkpoint } = &view.model.tables;
                view.model.runners.iter().all(|&Runner { version, .. }| {
                    let Some(upto) = checkpoint.position_of(version) else { return true };
                    let fold = positions(view.state).filter(|at| *at <= upto).map(|at| (version, at));
                    fold.eq(if version == checkpoint.version() { live } else { rebuilt }.iter().copied())
                })
            }),
            Property::always(OWN_WRITE, |view| {
                let Self { awaited, tables, .. } = view.model;
                *awaited == EventPosition::START
                    || tables.live.iter().any(|(_, position)| position == awaited)
            }),
            Property::observed(FOLLOWS),
            Property::sometimes(CAUGHT_UP, |view| Self::is_settled(view) && view.model.tables.live.len() > 1),
        ]
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let versions = [1, 2, 3].map(|most| quorate_check::simulate::to_u32(rng.between(1, most)));
        let mut model = Self::new(&versions, 2, 10);
        model.page_bytes = quorate_check::simulate::to_u32(rng.log_uniform(1, 300));
        // A rebuild that starts late has events to catch up on, and the next version can interrupt it.
        for runner in model.runners.iter_mut().skip(1) {
            runner.starts_after = rng.pick(&[0, 1, 2, 3, 4, 6]).copied().unwrap_or(0);
        }
        (model, Scope::new(4).crashes(1).lag(2))
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        let Self { runners, tables, unwritten, .. } = view.model;
        let is_highest = runners.iter().all(|runner| runner.version <= tables.checkpoint.version());
        *unwritten == 0 && is_highest && tables.live.len() == positions(view.state).count()
    }
}
