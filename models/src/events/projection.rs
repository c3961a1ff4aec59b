//! Projections: runners of several versions update one view, while a writer appends.
//!
//! A transaction of the view is one action. Its runner may have read the batch at any earlier time.

use quorate::events::projection::{Batch, Change, Checkpoint, Slot};
use quorate::events::{Append, EventCommand, EventId, EventLog, EventPosition, EventQuery, ExpectedVersion};
use quorate::events::{NewEvent, StoredEvent};
use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

use super::history::{all_events, scanned};

const FOLD: &str = "a view is the fold of exactly the events up to its checkpoint";
const OWN_WRITE: &str = "a reader that has waited for an event always finds it";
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
            (Runners::new(&[1, 2, 3], 2, 0), Scope::new(3))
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
    phase: Phase,
    /// The runner starts once the writer has sent this many events.
    starts_after: u8,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    Has(EventPosition, Vec<StoredEvent>),
    At(EventPosition),
    Reading(EventPosition),
    Superseded,
}

const STARTING: Phase = Phase::Has(EventPosition::START, Vec::new());

/// What a client does next.
#[derive(Clone, Copy, Debug, Hash)]
#[allow(missing_docs, clippy::exhaustive_enums, reason = "only the checker sees it")]
pub enum Action {
    Append,
    Wipe,
    Poll,
    /// With this many events of the batch.
    Update(usize),
}

impl Runners {
    fn new(versions: &[u32], prepared: u8, unwritten: u8) -> Self {
        let runner = |&version| Runner { version, phase: STARTING, starts_after: 0 };
        let runners = versions.iter().map(runner).collect();
        let (tables, awaited) = (Tables::default(), EventPosition::START);
        Self { runners, tables, prepared, written: 0, unwritten, is_writing: false, wipes: 0, awaited }
    }

    fn update(&mut self, client: usize, count: usize) {
        let (Runner { version, phase, .. }, tables) = (&mut self.runners[client], &mut self.tables);
        let Phase::Has(after, events) = phase else { return };
        let (changes, checkpoint) = Batch::new(*version, *after, &events[..count]).plan(tables.checkpoint);
        for change in changes {
            match change {
                Change::Reset => tables.rebuilt.clear(),
                Change::Apply(Slot::Live, event) => tables.live.push((*version, event.position)),
                Change::Apply(Slot::Rebuilt, event) => tables.rebuilt.push((*version, event.position)),
                Change::Swap => tables.live = std::mem::take(&mut tables.rebuilt),
            }
        }
        tables.checkpoint = checkpoint;
        self.awaited = self.awaited.max(checkpoint.position());
        *phase = checkpoint.position_of(*version).map_or(Phase::Superseded, Phase::At);
    }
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
        match runner.map(|runner| &runner.phase) {
            Some(Phase::Has(_, events)) => (events.len().min(1)..=events.len()).map(Action::Update).collect(),
            // A subscription reads again only after a wake-up.
            Some(Phase::At(after)) if after.0 < (self.prepared + self.written).into() => vec![Action::Poll],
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
                let phase = &mut self.runners[cx.id()].phase;
                let Phase::At(after) = *phase else { return };
                *phase = Phase::Reading(after);
                cx.read_local((), EventQuery::After(after));
            }
            Action::Update(count) => self.update(cx.id(), count),
        }
    }

    fn reply(&mut self, (): (), reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        let Some(Runner { phase, .. }) = self.runners.get_mut(cx.id()) else {
            return self.is_writing = false;
        };
        let Phase::Reading(after) = *phase else { return };
        let events =
            if let Reply::Read(answer) = reply { scanned(answer).unwrap_or_default() } else { vec![] };
        *phase = if events.is_empty() { Phase::At(after) } else { Phase::Has(after, events) };
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match self.runners.get_mut(cx.id()) {
            Some(runner) => runner.phase = STARTING,
            None => self.is_writing = false,
        }
    }

    fn prepared(&self) -> Vec<EventCommand> {
        (0..self.prepared).map(append).collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FOLD, |view| {
                let (Tables { live, rebuilt, checkpoint }, events) =
                    (&view.model.tables, all_events(view.state));
                view.model.runners.iter().all(|&Runner { version, .. }| {
                    let Some(upto) = checkpoint.position_of(version) else { return true };
                    let fold =
                        events.iter().map(|event| (version, event.position)).filter(|(_, at)| *at <= upto);
                    fold.eq(if version == checkpoint.version() { live } else { rebuilt }.iter().copied())
                })
            }),
            Property::always(OWN_WRITE, |view| {
                let Self { awaited, tables, .. } = view.model;
                *awaited == EventPosition::START
                    || tables.live.iter().any(|(_, position)| position == awaited)
            }),
            Property::sometimes(CAUGHT_UP, |view| Self::is_settled(view) && view.model.tables.live.len() > 1),
        ]
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let versions = [1, 2, 3].map(|most| quorate_check::simulate::to_u32(rng.between(1, most)));
        let mut model = Self::new(&versions, 2, 10);
        // A rebuild that starts late has events to catch up on, and the next version can interrupt it.
        for runner in model.runners.iter_mut().skip(1) {
            runner.starts_after = rng.pick(&[0, 1, 2, 3, 4, 6]).copied().unwrap_or(0);
        }
        (model, Scope::new(4).crashes(1).lag(2))
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        let Self { runners, tables, unwritten, .. } = view.model;
        let is_highest = runners.iter().all(|runner| runner.version <= tables.checkpoint.version());
        *unwritten == 0 && is_highest && tables.live.len() == all_events(view.state).len()
    }
}
