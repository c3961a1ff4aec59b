//! Snowflake ids: minters that reserve their ranges in a keyspace, with any wall clocks.

use std::collections::BTreeSet;
use std::time::Duration;

use arbitrary::Unstructured;
use quorate::coordination::UnixMillis;
use quorate::coordination::ids::{IdConfig, IdLayout, IdRange, Minter, Snowflake};
use quorate::coordination::keyspace::{Answer, Command, Keyspace, Outcome, Query};
use quorate::time::Time;
use quorate_check::check::{Protocol, by_level};
use quorate_check::fuzz::{self, Target};
use quorate_check::simulate::Rng;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{self, Client, Model, Property, Reply, Scope, View};

const UNIQUE: &str = "no id repeats";
const ASCENDING: &str = "the ids of a minter ascend";
const BOUNDED: &str = "a range ends at most max_ahead after the clock";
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
            (model.config.range, model.config.max_ahead) = (MS * 2, MS * 4);
            (model.burst, model.steps_back, model.waits, model.nodes[0].mints) = (3, 1, 2, 3);
            (model, Scope::new(1).crashes(1).goals(&[]))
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
    /// The most ids of one action.
    burst: usize,
    steps_back: u32,
    /// How often all wall clocks may still move by a millisecond. Unlike a tick, that adds no entry to the log.
    waits: u32,
    minted: BTreeSet<Snowflake>,
    /// The workers of all ids, each with the client that minted it.
    users: BTreeSet<(u64, usize)>,
}

#[derive(Clone, Debug, Hash)]
struct Node {
    minter: Option<Minter>,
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
    StepBack,
    Wait,
}

impl Minters {
    /// Ranges of one millisecond with two ids. Each client makes its number of `reservations`.
    fn new(worker_bits: u8, reservations: &[u32]) -> Self {
        let mut config = IdConfig::default();
        config.layout = IdLayout::new(UnixMillis(0), 41, 0, worker_bits, 1);
        (config.range, config.max_ahead, config.max_clock_error) = (MS, MS * 2, MS * 2);
        let node = |&reservations| Node {
            minter: None,
            last: None,
            is_reserving: false,
            offset: 0,
            reservations,
            mints: reservations,
        };
        let (nodes, minted, users) =
            (reservations.iter().map(node).collect(), BTreeSet::new(), BTreeSet::new());
        Self { config, nodes, is_prepared: true, burst: 2, steps_back: 0, waits: 0, minted, users }
    }

    /// The backup may lack the range of a client whose clock is `ahead`. The other client sets the floor, and reserves.
    fn restored(ahead: i64) -> Self {
        let mut model = Self::new(0, &[1, 2]);
        (model.nodes[0].offset, model.nodes[1].mints, model.waits) = (ahead, 1, 3);
        model
    }

    fn wall(&self, client: usize, now: Time) -> UnixMillis {
        UnixMillis(ORIGIN.after(now.since(Time::ZERO)).0.saturating_add_signed(self.nodes[client].offset))
    }

    fn minter(&self, client: usize) -> Option<Minter> {
        self.nodes[client].minter.clone().or_else(|| Minter::new(self.config).ok())
    }

    fn mint(&mut self, cx: &mut Client<'_, Self>) {
        let (wall, node) = (self.wall(cx.id(), cx.now()), &mut self.nodes[cx.id()]);
        node.mints -= 1;
        for id in std::iter::from_fn(|| node.minter.as_mut()?.mint(wall)).take(self.burst) {
            cx.ensure(self.minted.insert(id), UNIQUE);
            cx.ensure(node.last.replace(id) < Some(id), ASCENDING);
            self.users.insert((self.config.layout.parts(id).worker, cx.id()));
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
        let has_id =
            || node.minter.clone().and_then(|mut minter| minter.mint(self.wall(client, now))).is_some();
        let possible = [
            (Action::Reserve, node.reservations > 0 && !node.is_reserving),
            (Action::Mint, node.mints > 0 && has_id()),
            (Action::StepBack, self.steps_back > 0 && node.last.is_some()),
            (Action::Wait, self.waits > 0 && client == 0),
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
            Action::Mint => self.mint(cx),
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
        let (client, wall) = (cx.id(), self.wall(cx.id(), cx.now()));
        let Some(mut minter) = self.minter(client) else { return };
        self.nodes[client].is_reserving = false;
        match (reply, range) {
            (Reply::Read(Ok(Answer::View(view))), _) => {
                let Ok(planned) = minter.reserve(&view, NAME, 0, wall) else { return };
                cx.ensure(
                    planned.range.is_none_or(|range| range.end <= wall.after(self.config.max_ahead)),
                    BOUNDED,
                );
                self.nodes[client].is_reserving = true;
                cx.write(planned.range, planned.txn.into());
            }
            (Reply::Written(Ok(Outcome::Txn(outcome))), Some(range)) if outcome.succeeded => {
                minter.install(range);
                self.nodes[client].minter = Some(minter);
            }
            _ => {}
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let node = &mut self.nodes[cx.id()];
        (node.minter, node.last, node.is_reserving) = (None, None, false);
    }

    fn prepared(&self) -> Vec<Command> {
        let header =
            self.minter(0).and_then(|minter| minter.reserve(&Keyspace::default(), NAME, 0, ORIGIN).ok());
        header.filter(|_| self.is_prepared).map(|header| header.txn.into()).into_iter().collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(UNIQUE),
            Property::observed(ASCENDING),
            Property::observed(BOUNDED),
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
        (model.config.range, model.config.max_ahead) = (range, range * 4);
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
