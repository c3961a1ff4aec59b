//! Snowflake ids: minters that reserve their ranges in a keyspace, with any wall clocks.

use std::collections::BTreeSet;
use std::time::Duration;

use arbitrary::Unstructured;
use quorate::coordination::ids::{IdConfig, IdError, IdLayout, IdRange, Minter, Snowflake};
use quorate::coordination::keyspace::{Answer, Command, Keyspace, Outcome, Query};
use quorate::coordination::{CoordinationError, UnixMillis};
use quorate::internal::coordination::{Dispenser, granted_range};
use quorate::replicated::{Cause, Error};
use quorate::time::Time;
use quorate_check::check::{Protocol, by_level};
use quorate_check::fuzz::{self, Target};
use quorate_check::simulate::Rng;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{self, Client, Model, Property, Reply, Scope, View};

const UNIQUE: &str = "no id repeats";
const ASCENDING: &str = "the ids of a minter ascend";
const BOUNDED: &str = "a range ends at most max_ahead after the clock";
const IN_TURN: &str = "callers are answered in the order of their calls";
const ATTENDED: &str = "a caller waits only while a range is being reserved";
const QUEUED: &str = "three callers are answered";
const SHARED: &str = "two minters use one worker";
const SPREAD: &str = "a second worker is used";
const RESUMED: &str = "ids are minted after a restore";

const NAME: &str = "n";
/// The wall clock at the beginning.
const ORIGIN: UnixMillis = UnixMillis(1_000);
const MS: Duration = Duration::from_millis(1);

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("ids", "Twitter's Snowflake, with durable ranges of time")
        .model_world("contention", "two minters, one worker; lost replies and duplicates", |level| {
            let model = Minters { waits: by_level(level, 0, 1, 2), ..Minters::new(0, &[2, 1]) };
            (model, Scope::new(2).failures(1).duplicates(1).goals(&[SHARED]))
        })
        .model_world("clocks", "a restart, a clock that steps back, and full sequences", |level| {
            let mut model = Minters::new(0, &[by_level(level, 2, 3, 4)]);
            model.set_range(MS * 2, MS * 4);
            (model.burst, model.steps_back, model.waits, model.nodes[0].mints) = (3, 1, 2, 3);
            (model, Scope::new(1).crashes(1).goals(&[]))
        })
        .model_world("callers", "callers wait for reservations, of which one fails", |_| {
            let mut model = Minters { calls: 3, waits: 1, steps_back: 1, ..Minters::new(0, &[3]) };
            model.nodes[0].mints = 0;
            (model, Scope::new(1).failures(1).goals(&[QUEUED]))
        })
        .model_world("workers", "two workers, from an empty keyspace and stale views", |level| {
            let model = Minters { is_prepared: false, ..Minters::new(1, &[2, by_level(level, 1, 2, 3)]) };
            (model, Scope::new(2).lag(1).goals(&[SPREAD]))
        })
        .model_world("restore", "a restored backup, and clocks max_clock_error apart", |_| {
            (Minters::restored(2), Scope::new(2).restores(1).goals(&[RESUMED]))
        })
        .model_counterexample("restore-skew", "the same, with clocks further apart", UNIQUE, |_| {
            (Minters::restored(4), Scope::new(2).restores(1).goals(&[]))
        })
        .model_simulated::<Minters>()
}

#[derive(Clone, Debug, Hash)]
struct Minters {
    config: IdConfig,
    nodes: Vec<Node>,
    /// Whether the keyspace has the layout at the beginning.
    is_prepared: bool,
    /// Whether a minter uses up each range at once, and time passes only before the last reservation. That leaves few states.
    is_eager: bool,
    /// The most ids of one action.
    burst: usize,
    steps_back: u32,
    /// How often all wall clocks may still move by a millisecond. Unlike a tick, that adds no entry to the log.
    waits: u32,
    /// The calls of client 0 that wait for their id. Each caller has a number, from 0.
    calls: u8,
    called: u8,
    answered: u8,
    minted: BTreeSet<Snowflake>,
    /// The workers of all ids, each with the client that minted it.
    users: BTreeSet<(u64, usize)>,
}

#[derive(Clone, Debug, Hash)]
struct Node {
    dispenser: Dispenser<u8>,
    last: Option<Snowflake>,
    is_reserving: bool,
    /// How far the wall clock is ahead, in milliseconds.
    offset: i64,
    reservations: u32,
    mints: u32,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Action {
    Reserve,
    Mint,
    Call,
    StepBack,
    Wait,
}

fn dispenser(config: IdConfig) -> Dispenser<u8> {
    Dispenser::new(Minter::new(config).expect("a valid configuration"))
}

impl Minters {
    /// Ranges of one millisecond with two ids. Each client makes its number of `reservations`.
    fn new(worker_bits: u8, reservations: &[u32]) -> Self {
        let mut config = IdConfig::default();
        config.layout = IdLayout::new(UnixMillis(0), 41, 0, worker_bits, 1);
        (config.range, config.max_ahead, config.max_clock_error) = (MS, MS * 2, MS * 2);
        let node = |&reservations| Node {
            dispenser: dispenser(config),
            last: None,
            is_reserving: false,
            offset: 0,
            reservations,
            mints: reservations,
        };
        let (nodes, minted, users) =
            (reservations.iter().map(node).collect(), BTreeSet::new(), BTreeSet::new());
        Self {
            config,
            nodes,
            is_prepared: true,
            is_eager: false,
            burst: 2,
            steps_back: 0,
            waits: 0,
            calls: 0,
            called: 0,
            answered: 0,
            minted,
            users,
        }
    }

    /// The backup may lack the range of a client whose clock is `ahead`. The other client sets the floor, and reserves.
    fn restored(ahead: i64) -> Self {
        let mut model = Self::new(0, &[1, 2]);
        (model.nodes[0].offset, model.is_eager, model.waits) = (ahead, true, 3);
        model
    }

    fn wall(&self, client: usize, now: Time) -> UnixMillis {
        UnixMillis(ORIGIN.after(now.since(Time::ZERO)).0.saturating_add_signed(self.nodes[client].offset))
    }

    fn set_range(&mut self, range: Duration, max_ahead: Duration) {
        self.config.range = range;
        self.config.max_ahead = max_ahead;
        self.nodes.iter_mut().for_each(|node| node.dispenser = dispenser(self.config));
    }

    /// Takes ids for as long as none needs a reservation.
    fn mint(&mut self, wall: UnixMillis, cx: &mut Client<'_, Self>) {
        self.nodes[cx.id()].mints -= 1;
        for _ in 0..self.burst {
            let Some(id) = self.nodes[cx.id()].dispenser.mint(wall) else { break };
            self.record(id, cx);
        }
    }

    /// One caller, as the adapter serves it.
    fn call(&mut self, wall: UnixMillis, cx: &mut Client<'_, Self>) {
        let caller = self.called;
        self.called += 1;
        match self.nodes[0].dispenser.mint(wall) {
            Some(id) => self.answer(caller, Ok(id), cx),
            None => self.nodes[0].dispenser.wait(caller).expect("the dispenser is open"),
        }
        self.nodes[0].dispenser.start_reserving(wall);
    }

    fn answer(&mut self, caller: u8, result: Result<Snowflake, IdError>, cx: &mut Client<'_, Self>) {
        cx.ensure(caller == self.answered, IN_TURN);
        self.answered += 1;
        result.into_iter().for_each(|id| self.record(id, cx));
    }

    fn record(&mut self, id: Snowflake, cx: &mut Client<'_, Self>) {
        cx.ensure(self.minted.insert(id), UNIQUE);
        cx.ensure(self.nodes[cx.id()].last.replace(id) < Some(id), ASCENDING);
        self.users.insert((self.config.layout.parts(id).worker, cx.id()));
    }

    fn on_reserved(&mut self, result: Result<Option<IdRange>, IdError>, cx: &mut Client<'_, Self>) {
        let wall = self.wall(cx.id(), cx.now());
        let granted = result.clone().ok().flatten();
        let mut answers = Vec::new();
        let node = &mut self.nodes[cx.id()];
        node.is_reserving = false;
        node.dispenser.on_reserved(result, wall, |caller, id| answers.push((caller, id)));
        answers.into_iter().for_each(|(caller, id)| self.answer(caller, id, cx));
        if let Some(range) = granted.filter(|_| self.is_eager) {
            self.mint(range.start, cx);
        }
    }
}

impl Model for Minters {
    type State = Keyspace;
    type Action = Action;
    /// The range that a transaction reserves.
    type Tag = Option<IdRange>;
    type Ghost = ();

    fn actions(&self, client: usize, now: Time) -> Vec<Action> {
        let node = &self.nodes[client];
        let has_id = || node.dispenser.clone().mint(self.wall(client, now)).is_some();
        // Without callers, a reservation may begin at any time.
        let is_needed = self.calls == 0 || node.dispenser.is_reserving();
        let may_wait = !self.is_eager || (node.reservations == 1 && !node.is_reserving);
        let possible = [
            (Action::Reserve, node.reservations > 0 && !node.is_reserving && is_needed),
            (Action::Call, self.called < self.calls),
            (Action::Mint, node.mints > 0 && has_id()),
            (Action::StepBack, self.steps_back > 0 && node.last.is_some()),
            (Action::Wait, self.waits > 0 && client + 1 == self.nodes.len() && may_wait),
        ];
        possible.into_iter().filter_map(|(action, is_possible)| is_possible.then_some(action)).collect()
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let node = &mut self.nodes[cx.id()];
        match action {
            Action::Reserve => {
                (node.reservations, node.is_reserving) = (node.reservations - 1, true);
                cx.read_local(None, Query::View);
            }
            Action::Mint => self.mint(self.wall(cx.id(), cx.now()), cx),
            Action::Call => self.call(self.wall(cx.id(), cx.now()), cx),
            Action::Wait => {
                self.waits -= 1;
                self.nodes.iter_mut().for_each(|node| node.offset += 1);
            }
            Action::StepBack => {
                self.steps_back -= 1;
                node.offset -= i64::try_from(self.config.range.as_millis()).unwrap_or(0);
            }
        }
    }

    fn reply(&mut self, range: Option<IdRange>, reply: Reply<Keyspace>, cx: &mut Client<'_, Self>) {
        let wall = self.wall(cx.id(), cx.now());
        let succeeded = match reply {
            Reply::Read(Ok(Answer::View(view))) => {
                return match self.nodes[cx.id()].dispenser.minter().reserve(&view, NAME, 0, wall) {
                    Ok(planned) => {
                        let latest = wall.after(self.config.max_ahead);
                        cx.ensure(planned.range.is_none_or(|range| range.end <= latest), BOUNDED);
                        cx.write(planned.range, planned.txn.into());
                    }
                    Err(error) => self.on_reserved(Err(error), cx),
                };
            }
            Reply::Written(Ok(Outcome::Txn(outcome))) => Ok(outcome.succeeded),
            Reply::Written(Err(error)) => Err(CoordinationError::Refused(error)),
            _ => Err(CoordinationError::Unavailable(Error::Unknown(Cause::TimedOut))),
        };
        self.on_reserved(granted_range(range, succeeded), cx);
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let node = &mut self.nodes[cx.id()];
        node.dispenser = dispenser(self.config);
        node.last = None;
        node.is_reserving = false;
    }

    fn prepared(&self) -> Vec<Command> {
        let header = self.nodes[0].dispenser.minter().reserve(&Keyspace::default(), NAME, 0, ORIGIN).ok();
        header.filter(|_| self.is_prepared).map(|header| header.txn.into()).into_iter().collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(UNIQUE),
            Property::observed(ASCENDING),
            Property::observed(BOUNDED),
            Property::observed(IN_TURN),
            Property::always(ATTENDED, |view: &View<'_, Self>| {
                view.model.answered == view.model.called || view.model.nodes[0].dispenser.is_reserving()
            }),
            Property::sometimes(QUEUED, |view| view.model.answered == 3 && view.model.minted.len() == 3),
            Property::sometimes(SHARED, |view| {
                view.model.users.iter().filter(|user| user.0 == 0).count() > 1
            }),
            Property::sometimes(SPREAD, |view| view.model.users.iter().any(|user| user.0 > 0)),
            Property::sometimes(RESUMED, |view: &View<'_, Self>| {
                let floor = view.model.config.floor_after_restore(ORIGIN);
                let is_new = |id: &Snowflake| view.model.config.layout.parts(*id).time >= floor;
                view.state.status().restored.is_some() && view.model.minted.last().is_some_and(is_new)
            }),
        ]
    }

    /// Clocks step back by any amount, so no backup is restored.
    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let (clients, tick) = (if rng.per_mille(500) { 2 } else { 3 }, MS * 12);
        let mut model = Self::new(rng.per_mille(500).into(), &vec![u32::MAX; clients]);
        let range = tick * rng.pick(&[1, 4]).copied().unwrap_or(1);
        model.set_range(range, range * 4);
        (model.is_prepared, model.steps_back) = (false, 3);
        model.burst = rng.pick(&[3, 40]).copied().unwrap_or(1);
        (
            model,
            Scope::new(clients).tick(tick).drift(2).lag(2).crashes(1).duplicates(1).goals(&[SHARED, SPREAD]),
        )
    }

    /// Some minter can mint.
    fn is_settled(view: &View<'_, Self>) -> bool {
        let can_mint = |client| {
            view.model.actions(client, view.clock(client)).iter().any(|it| matches!(it, Action::Mint))
        };
        (0..view.model.nodes.len()).any(can_mint)
    }
}

/// The fuzz targets.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("ids_step", step), ("ids_world", world)]
}

/// Fuzzes the world.
///
/// # Errors
/// The violated property.
pub fn world(bytes: &[u8]) -> fuzz::Outcome {
    state_machine::fuzz::<Minters>(bytes)
}

/// Mints with any layout, any clock and any order of ranges.
///
/// # Errors
/// The violated property.
pub fn step(bytes: &[u8]) -> fuzz::Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok((widths, datacenter, shift)) = u.arbitrary::<([u8; 4], u8, u8)>() else { return Ok(0) };
    let ([time, centers, workers, sequence], mut config) = (widths, IdConfig::default());
    let epoch = UnixMillis(u64::MAX.unbounded_shr((shift % 65).into()));
    config.layout = IdLayout::new(epoch, time % 64, centers % 8, workers % 8, sequence % 16);
    (config.datacenter, config.range) = ((datacenter % 4).into(), MS * 5);
    config.spread = sequence >= 128;
    let Ok(mut minter) = Minter::new(config) else { return Ok(0) };
    let (mut ranges, mut last, mut minted) = (Vec::<IdRange>::new(), None, 0);
    while !u.is_empty()
        && let Ok((choice, clock)) = u.arbitrary::<(u8, u8)>()
    {
        let now = if clock == u8::MAX { UnixMillis(u64::MAX) } else { epoch.after(MS * clock.into()) };
        match choice % 4 {
            0 => ranges.extend(minter.next_range((choice / 64).into(), None, now)),
            1 => ranges
                .iter()
                .nth_back((choice / 128).into())
                .into_iter()
                .for_each(|range| minter.install(*range)),
            _ => {
                let Some(id) = minter.mint(now) else { continue };
                let parts = config.layout.parts(id);
                let covers = |range: &IdRange| {
                    range.worker == parts.worker && (range.start..range.end).contains(&parts.time)
                };
                ensure(last.replace(id) < Some(id), ASCENDING)?;
                ensure(
                    parts.datacenter == config.datacenter && ranges.iter().any(covers),
                    "an id is in a range",
                )?;
                minted += 1;
            }
        }
    }
    Ok(minted)
}
