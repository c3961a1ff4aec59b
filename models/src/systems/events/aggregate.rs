//! Aggregates: repositories with a cache run commands on one stream, with conflicts, retries, crashes and snapshots.
//!
//! Each event records its command and the state that it was decided on, so the properties need only the log.

use quorate::events::aggregate::{self, Aggregate, AggregateError, Execution, Root, Step};
use quorate::events::{Append, EventCommand, EventId, EventLog, EventQuery, ExpectedVersion};
use quorate::events::{EventPosition, StoredEvent, StreamVersion};
use quorate::internal::events::{self as machines, Operation, Outcome};
use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::history::{all_events, forget_ids};

const FOLD: &str = "a root is the fold of its stream up to its version";
const ONCE: &str = "a command appends its events once";
const SERIAL: &str = "a command is decided on all events before its own";
const RESULT: &str = "a result names the last event of its command";
const CURRENT: &str = "a rejection has seen every command that ended before";
const FRESH: &str = "a read has seen every command that ended before";
const ENDS: &str = "a command ends only with a result or a rejection";
const CONFLICT: &str = "a command succeeds after a conflict";
const REPEAT: &str = "a repeated command gets the first result";
const RESTORED: &str = "a root continues from a snapshot";

/// The checks of aggregates.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    use Order::{Deposit, Empty, Look, Withdraw};
    Protocol::new("aggregate", "Kung and Robinson 1981, optimistic concurrency control")
        .model_world("stale-cache", "a writer withdraws twice while another deposits", |_| {
            let orders = [vec![Deposit(1)], vec![Withdraw(2), Withdraw(3)]];
            (Writers::new(orders, false), Scope::new(2).goals(&[]))
        })
        .model_world("reader", "a repository reads at a replica that lags", |_| {
            (Writers::new([vec![Deposit(1)], vec![Look]], false), Scope::new(2).lag(1).goals(&[]))
        })
        .model_world(
            "lost-reply",
            "another append pushes the id of a retry out of the store's window",
            |_| {
                let orders = [vec![Deposit(1)], vec![Deposit(2)]];
                (Writers::new(orders, false), Scope::new(2).failures(1).goals(&[CONFLICT, REPEAT]))
            },
        )
        .model_world("keys", "one key at two writers, who decide on different states", |_| {
            let orders = [vec![Empty(1)], vec![Deposit(2), Empty(1)]];
            (Writers { has_history: true, ..Writers::new(orders, true) }, Scope::new(2).goals(&[REPEAT]))
        })
        .model_world(
            "snapshots",
            "one writer with keys; snapshots of two folds, a lost reply and a crash",
            |_| {
                let writers =
                    Writers { has_history: true, ..Writers::new([vec![Empty(1), Deposit(2)]], true) };
                (writers, Scope::new(1).failures(1).crashes(1).goals(&[REPEAT, RESTORED]))
            },
        )
        .model_simulated::<Writers>()
}

/// The aggregate. The old fold, version 1, counts each coin twice.
#[derive(Clone, Debug, Default, PartialEq, Hash, Serialize, Deserialize)]
pub(super) struct Purse<const VERSION: u32 = 2> {
    coins: i64,
    events: u64,
}

/// A command with its number, which is also its key.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Order {
    Deposit(u8),
    Withdraw(u8),
    /// An event for each coin.
    Empty(u8),
    /// A read.
    Look,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Moved {
    order: u8,
    coins: i8,
    /// The events before this one, as `decide` saw them.
    after: u64,
    is_last: bool,
}

impl Order {
    const fn number(self) -> u8 {
        match self {
            Self::Deposit(number) | Self::Withdraw(number) | Self::Empty(number) => number,
            Self::Look => 0,
        }
    }
}

impl<const VERSION: u32> Aggregate for Purse<VERSION> {
    const NAME: &str = "purse";
    const SNAPSHOT_INTERVAL: u64 = 2;
    const FOLD_VERSION: u32 = VERSION;
    type Command = Order;
    type Event = Moved;
    type Rejection = ();

    fn decide(&self, order: &Order) -> Result<Vec<Moved>, ()> {
        let (coins, count) = match order {
            Order::Deposit(_) => (1, 1),
            Order::Look => (0, 0),
            _ if self.coins <= 0 => return Err(()),
            Order::Withdraw(_) => (-1, 1),
            Order::Empty(_) => (-1, self.coins.unsigned_abs()),
        };
        let moved =
            |at| Moved { order: order.number(), coins, after: self.events + at, is_last: at + 1 == count };
        Ok((0..count).map(moved).collect())
    }

    fn evolve(&mut self, moved: &Moved) {
        self.coins = self.coins.wrapping_add(i64::from(moved.coins) * if VERSION == 1 { 2 } else { 1 });
        self.events = self.events.wrapping_add(1);
    }
}

/// The repositories.
#[derive(Clone, Debug, Hash)]
pub struct Writers {
    writers: Vec<Writer>,
    has_keys: bool,
    /// Whether the stream begins with two coins, and a snapshot of the old fold.
    has_history: bool,
    /// The commands that have succeeded, with the version in their result.
    results: std::collections::BTreeSet<(u8, StreamVersion)>,
    reached: [bool; 3],
}

#[derive(Clone, Debug, Hash)]
struct Writer {
    /// The first one is running, or is next.
    orders: Vec<Order>,
    root: Root<Purse>,
    running: Option<Running>,
}

#[derive(Clone, Debug, Hash)]
struct Running {
    operation: Operation<Execution<Purse>>,
    caller: Caller,
    /// The highest version in any result, when the command began.
    floor: StreamVersion,
    has_conflict: bool,
}

impl Writers {
    fn new(orders: impl IntoIterator<Item = Vec<Order>>, has_keys: bool) -> Self {
        let writers = orders.into_iter().map(|orders| Writer { orders, root: Root::new("p"), running: None });
        Self {
            writers: writers.collect(),
            has_keys,
            has_history: false,
            results: [].into(),
            reached: [false; 3],
        }
    }

    fn begin(&mut self, client: usize) {
        let Writer { orders, root, running } = &mut self.writers[client];
        let number = orders[0].number();
        let snapshot = EventId(1000 * (1 + client as u128) + u128::from(number));
        let operation = match orders[0] {
            Order::Look => Operation::read(),
            _ if self.has_keys => Operation::command(Execution::once(root, &[number]), snapshot),
            _ => Operation::command(Execution::new(EventId(number.into())), snapshot),
        };
        let floor = self.results.iter().map(|(_, version)| *version).max().unwrap_or_default();
        *running = Some(Running { operation, caller: Caller::default(), floor, has_conflict: false });
    }

    fn step(&mut self, outcome: Outcome, cx: &mut Client<'_, Self>) {
        let Writer { orders, root, running: slot } = &mut self.writers[cx.id()];
        let Some(running) = slot else { return };
        running.has_conflict |= matches!(outcome, Outcome::Appended(Err(_)));
        let order = orders[0];
        let command = (!matches!(order, Order::Look)).then_some(&order);
        let mut is_readable = true;
        let mut report = |error| is_readable &= matches!(error, AggregateError::Store(_));
        let step = |outcome| running.operation.step(root, command, outcome, &mut report);
        let result = running.caller.drive(outcome, (), cx, step);
        cx.ensure(is_readable, ENDS);
        match result {
            None => return,
            Some(Ok(_)) if command.is_none() => cx.ensure(root.version() >= running.floor, FRESH),
            Some(Ok(appended)) => {
                self.results.insert((order.number(), appended.version));
                self.reached[0] |= running.has_conflict;
                self.reached[1] |= appended.is_repeat;
            }
            Some(Err(AggregateError::Rejected(()))) => cx.ensure(root.version() >= running.floor, CURRENT),
            Some(Err(_)) => cx.ensure(false, ENDS),
        }
        orders.remove(0);
        *slot = None;
    }
}

impl Model for Writers {
    type State = EventLog;
    type Action = ();
    type Tag = ();
    type Ghost = ();

    fn actions(&self, client: usize, _: Time) -> Vec<()> {
        let writer = &self.writers[client];
        if writer.running.is_none() && !writer.orders.is_empty() { vec![()] } else { vec![] }
    }

    fn act(&mut self, (): (), cx: &mut Client<'_, Self>) {
        self.begin(cx.id());
        self.step(Outcome::Begin, cx);
    }

    fn reply(&mut self, (): (), reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        let slot = &mut self.writers[cx.id()].running;
        let Some(Running { caller, .. }) = slot else { return };
        let is_snapshot = matches!(caller.call(), Some(machines::Call::Read(EventQuery::Stream { stream, .. })) if stream.starts_with('$'));
        match caller.receive(reply) {
            Some(outcome) => {
                self.step(outcome, cx);
                self.reached[2] |= is_snapshot && self.writers[cx.id()].root.version() > StreamVersion::EMPTY;
            }
            // With a key, the application repeats the whole command. Otherwise the handle repeats the request.
            None if self.has_keys => *slot = None,
            None => _ = caller.proceed((), cx),
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let writer = &mut self.writers[cx.id()];
        writer.root = Root::new("p");
        if writer.running.take().is_some() && !self.has_keys {
            writer.orders.remove(0);
        }
    }

    fn prepared(&self) -> Vec<EventCommand> {
        let mut commands = vec![forget_ids()];
        let mut old = Root::<Purse<1>>::new("p");
        let _ = old.fold(&[]);
        for number in [200_u8, 201].into_iter().filter(|_| self.has_history) {
            let step = Execution::new(EventId(number.into())).start(&old, &Order::Deposit(number));
            let Step::Append(expected, events) = step else { continue };
            let at = expected.0 + 1;
            let _ = old.fold(&[StoredEvent::new(
                EventPosition(at),
                old.stream(),
                StreamVersion(at),
                events[0].clone(),
            )]);
            commands.push(EventCommand::Append(Append::new(old.stream(), expected, events)));
        }
        if let Ok(Some(snapshot)) = old.take_snapshot(|| EventId(999)) {
            commands.push(EventCommand::Append(Append::new(
                old.snapshot_stream(),
                ExpectedVersion::Any,
                [snapshot],
            )));
        }
        commands
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SERIAL, |view| moves(view).iter().zip(0..).all(|(moved, at)| moved.after == at)),
            Property::always(ONCE, |view| {
                let mut ended = std::collections::BTreeSet::new();
                moves(view).iter().filter(|moved| moved.is_last).all(|moved| ended.insert(moved.order))
            }),
            Property::always(FOLD, |view| {
                let moves = moves(view);
                view.model.writers.iter().all(|Writer { root, .. }| {
                    let mut fold = <Purse>::default();
                    moves.iter().zip(0..root.version().0).for_each(|(moved, _)| fold.evolve(moved));
                    fold == *root.state() && fold.events == root.version().0
                })
            }),
            Property::always(RESULT, |view| {
                let moves = moves(view);
                let ends = |order, version| {
                    moves.iter().any(|it| it.is_last && (it.order, it.after + 1) == (order, version))
                };
                view.model.results.iter().all(|(order, version)| ends(*order, version.0))
            }),
            Property::observed(CURRENT),
            Property::observed(FRESH),
            Property::observed(ENDS),
            Property::sometimes(CONFLICT, |view| view.model.reached[0]),
            Property::sometimes(REPEAT, |view| view.model.reached[1]),
            Property::sometimes(RESTORED, |view| view.model.reached[2]),
        ]
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let has_keys = rng.per_mille(700);
        let kinds = [Order::Deposit, Order::Deposit, Order::Withdraw, Order::Empty];
        // With keys, all writers draw from the same numbers.
        let orders = [0, 20, 40].map(|own| {
            let numbers = (1..12_u8).map(|number| if has_keys { number } else { number + own });
            numbers
                .filter(|_| rng.per_mille(500))
                .map(|number| kinds[usize::from(number % 4)](number))
                .collect()
        });
        (
            Self { has_history: rng.per_mille(500), ..Self::new(orders, has_keys) },
            Scope::new(3).crashes(1).duplicates(1),
        )
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        view.model.writers.iter().all(|writer| writer.orders.is_empty())
    }
}

fn moves(view: &View<'_, Writers>) -> Vec<Moved> {
    let decoded = |event: &StoredEvent| Some(aggregate::decode::<Purse>(event).ok()??.1);
    all_events(view.state).iter().filter_map(decoded).collect()
}
