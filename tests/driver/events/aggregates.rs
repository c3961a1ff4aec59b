//! Aggregates through the repository: conflicts, keys, snapshots, upcasting and their stored bytes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use quorate::driver::events::{EventNode, Repository};
use quorate::events::aggregate::{self, Aggregate, AggregateError, Root, UnreadableEvent, given};
use quorate::events::{EventError, EventId, EventLimits, EventPosition, ExpectedVersion, NewEvent};
use quorate::events::{StoredEvent, StreamVersion};
use quorate::wire::{self, DecodeError, Encoding};
use serde::{Deserialize, Serialize};

use crate::fixture::{Cluster, small_limits};

/// A fold of version `FOLD` counts each deposit `FOLD` times, and its snapshots show how many events were folded since.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Account<const FOLD: u32 = 1> {
    balance: u64,
    #[serde(skip)]
    folded: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Deposited(u64),
    Withdrawn(u64),
    Noted(String),
}

enum Command {
    Deposit(u64),
    Withdraw(u64),
    /// One event for each coin.
    Empty,
    Note(String),
}

impl<const FOLD: u32> Aggregate for Account<FOLD> {
    const NAME: &str = "account";
    const SNAPSHOT_INTERVAL: u64 = 10;
    const FOLD_VERSION: u32 = FOLD;
    const REMEMBERED_KEYS: usize = 4;
    type Command = Command;
    type Event = Event;
    type Rejection = u64;

    fn decide(&self, command: &Command) -> Result<Vec<Event>, u64> {
        match command {
            Command::Deposit(amount) => Ok(vec![Event::Deposited(*amount)]),
            Command::Withdraw(amount) if *amount > self.balance => Err(self.balance),
            Command::Withdraw(amount) => Ok(vec![Event::Withdrawn(*amount)]),
            Command::Empty => Ok((0..self.balance).map(|_| Event::Withdrawn(1)).collect()),
            Command::Note(text) => Ok(vec![Event::Noted(text.clone())]),
        }
    }

    fn evolve(&mut self, event: &Event) {
        self.folded += 1;
        match event {
            Event::Deposited(amount) => self.balance += amount * u64::from(FOLD),
            Event::Withdrawn(amount) => self.balance -= amount,
            Event::Noted(text) => assert_ne!(text, "panic"),
        }
    }
}

/// A later program, whose events are signed numbers.
#[derive(Default, Serialize, Deserialize)]
struct Signed(i64);

impl Aggregate for Signed {
    const NAME: &str = "account";
    const EVENT_VERSION: u32 = 2;
    type Command = i64;
    type Event = i64;
    type Rejection = u64;

    fn decide(&self, change: &i64) -> Result<Vec<i64>, u64> {
        Ok(vec![*change])
    }

    fn evolve(&mut self, change: &i64) {
        self.0 += change;
    }

    fn upcast(_: u32, data: &[u8]) -> Result<i64, DecodeError> {
        Ok(match Encoding::decode(data)? {
            Event::Deposited(amount) => amount.cast_signed(),
            Event::Withdrawn(amount) => -amount.cast_signed(),
            Event::Noted(_) => 0,
        })
    }
}

fn open() -> (EventNode, Repository<Account>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let accounts = Repository::new(&node);
    (node, accounts, directory)
}

/// The balance, and the number of events that this repository has folded.
fn state<const FOLD: u32>(accounts: &Repository<Account<FOLD>>) -> (u64, u64) {
    accounts.read("ada", |root| (root.state().balance, root.state().folded)).wait().unwrap()
}

#[test]
fn racing_withdrawals_at_three_nodes_never_overdraw() {
    let cluster = Cluster::new();
    let repositories = cluster.nodes.each_ref().map(Repository::<Account>::new);
    repositories[0].execute("ada", Command::Deposit(20)).wait().unwrap();
    let withdraw = |accounts: &Repository<Account>| {
        let results = (0..5).map(|_| accounts.execute("ada", Command::Withdraw(1)).wait());
        results.filter(|result| *result != Err(AggregateError::Rejected(0))).map(Result::unwrap).count()
    };
    let paid: usize = thread::scope(|scope| {
        let writers: Vec<_> = (0..6)
            .map(|at| {
                scope.spawn({
                    let accounts = &repositories[at % 3];
                    move || withdraw(accounts)
                })
            })
            .collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).sum()
    });
    assert_eq!(paid, 20);
    assert!(repositories.iter().all(|accounts| state(accounts).0 == 0));
}

#[test]
fn an_outdated_cache_neither_rejects_nor_ignores() {
    let (node, accounts, _directory) = open();
    let other = Repository::<Account>::new(&node);
    assert_eq!(state(&accounts).0, 0);
    other.execute("ada", Command::Deposit(2)).wait().unwrap();
    accounts.execute("ada", Command::Withdraw(2)).wait().unwrap();
    other.execute("ada", Command::Deposit(1)).wait().unwrap();
    assert_eq!(accounts.execute("ada", Command::Empty).wait().unwrap().version, StreamVersion(4));
    assert_eq!(accounts.execute("ada", Command::Empty).wait().unwrap().version, StreamVersion(4));
}

#[test]
fn a_key_runs_once_beyond_the_window_and_a_snapshot() {
    let (node, accounts, _directory) = open();
    let mut limits = EventLimits::default();
    limits.id_window = 1;
    node.set_limits(limits).wait().unwrap();
    accounts.execute("ada", Command::Deposit(3)).wait().unwrap();
    let first = accounts.execute_once("ada", "k", Command::Empty).wait().unwrap();
    (0..8).for_each(|_| _ = accounts.execute("ada", Command::Deposit(1)).wait().unwrap());
    for accounts in [&accounts, &Repository::new(&node)] {
        let again = accounts.execute_once("ada", "k", Command::Empty).wait().unwrap();
        assert_eq!((again.version, again.position, again.is_repeat), (first.version, first.position, true));
    }
    assert!(!first.is_repeat && state(&accounts).0 == 8);
    assert!(!accounts.execute_once("bob", "k", Command::Deposit(1)).wait().unwrap().is_repeat);
}

#[test]
fn a_forgotten_key_appends_nothing_within_the_window() {
    let accounts = Repository::<Account>::in_memory();
    accounts.execute_once("ada", "deposit", Command::Deposit(2)).wait().unwrap();
    accounts.execute_once("ada", "empty", Command::Empty).wait().unwrap();
    (0..4).for_each(|key| _ = accounts.execute_once("ada", [key], Command::Deposit(1)).wait().unwrap());
    assert!(accounts.execute_once("ada", "deposit", Command::Deposit(2)).wait().unwrap().is_repeat);
    let emptied = accounts.execute_once("ada", "empty", Command::Empty).wait();
    assert!(matches!(emptied, Err(AggregateError::Store(EventError::IdReused { .. }))));
    assert_eq!(state(&accounts).0, 4);
}

#[test]
fn a_load_folds_only_the_events_after_its_own_snapshot() {
    let (node, accounts, _directory) = open();
    node.set_limits(small_limits()).wait().unwrap();
    accounts.execute("ada", Command::Deposit(600)).wait().unwrap();
    accounts.execute("ada", Command::Empty).wait().unwrap();
    (0..3).for_each(|_| _ = accounts.execute("ada", Command::Deposit(1)).wait().unwrap());
    assert_eq!(state(&Repository::<Account>::new(&node)), (3, 3));
    assert_eq!(state(&Repository::<Account<2>>::new(&node)), (606, 604));
    assert_eq!(accounts.take_snapshot_error(), None);

    let damaged = NewEvent::new("$snapshot", "?");
    node.append("$snapshot/account/1/ada", ExpectedVersion::Any, [damaged]).wait().unwrap();
    let accounts = Repository::<Account>::new(&node);
    assert_eq!(state(&accounts), (3, 604));
    assert!(matches!(accounts.take_snapshot_error(), Some(AggregateError::Unreadable(_))));
}

#[test]
fn old_events_are_upcast_and_newer_ones_are_refused() {
    let (node, accounts, _directory) = open();
    accounts.execute("ada", Command::Deposit(5)).wait().unwrap();
    accounts.execute("ada", Command::Withdraw(2)).wait().unwrap();
    let signed = Repository::<Signed>::new(&node);
    let position = signed.execute("ada", -1).wait().unwrap().position;
    assert_eq!(signed.read("ada", |root| root.state().0).wait(), Ok(2));
    let newer = UnreadableEvent::Newer { position, version: 2 };
    assert_eq!(accounts.execute("ada", Command::Deposit(1)).wait(), Err(newer.into()));

    node.append("accounting", ExpectedVersion::Any, [NewEvent::new("account", "?")]).wait().unwrap();
    let all = node.read_all(EventPosition::START, 9).wait().unwrap();
    let decoded: Vec<_> = all.iter().map(|event| aggregate::decode::<Signed>(event).unwrap()).collect();
    assert_eq!(decoded, [Some(("ada", 5)), Some(("ada", -2)), Some(("ada", -1)), None]);
}

#[test]
fn failed_commands_leave_the_cache_usable() {
    let accounts = Repository::<Account>::in_memory().with_cache(2);
    accounts.execute("ada", Command::Deposit(1)).wait().unwrap();
    let large = accounts.execute("ada", Command::Note("x".repeat(2 << 20))).wait();
    assert!(matches!(large, Err(AggregateError::Store(EventError::TooLarge { .. }))));
    assert_eq!(state(&accounts), (1, 1));
    for id in ["b", "c", "d", "e"] {
        accounts.execute(id, Command::Deposit(1)).wait().unwrap();
    }
    assert_eq!(state(&accounts), (1, 1));
    // The event is committed, so each load must meet it again.
    assert!(
        catch_unwind(AssertUnwindSafe(|| accounts.execute("ada", Command::Note("panic".into())).wait()))
            .is_err()
    );
    assert!(catch_unwind(AssertUnwindSafe(|| state(&accounts))).is_err());
}

#[test]
fn given_when_then_fails_on_another_decision() {
    let withdraw = |amount| given::<Account>([Event::Deposited(5)]).when(Command::Withdraw(amount));
    assert_eq!(withdraw(3).then([Event::Withdrawn(3)]).balance, 2);
    withdraw(6).then_rejected(5);
    assert!(catch_unwind(|| withdraw(3).then([])).is_err());
    assert!(catch_unwind(|| withdraw(3).then_rejected(5)).is_err());
}

/// The files were written by this test with `QUORATE_BLESS=1`. A difference is a new format.
#[test]
fn events_keys_and_snapshots_have_the_golden_bytes() {
    type Stored = (u64, String, u64, u128, String, Vec<u8>, Vec<u8>);
    let (node, accounts, _directory) = open();
    accounts.execute_once("ada", "first", Command::Deposit(9)).wait().unwrap();
    accounts.execute_once("ada", "second", Command::Empty).wait().unwrap();
    let written = node.read_all(EventPosition::START, 99).wait().unwrap().into_iter().map(|it| {
        let id = if it.kind == "$snapshot" { 0 } else { it.id.0 };
        (it.position.0, it.stream.to_string(), it.version.0, id, it.kind, it.data, it.metadata)
    });
    let mut bytes = Vec::new();
    wire::encode(&written.collect::<Vec<Stored>>(), usize::MAX, &mut bytes).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/golden/aggregate/history.bin");
    if std::env::var_os("QUORATE_BLESS").is_some() && !std::fs::exists(path).unwrap() {
        std::fs::write(path, &bytes).unwrap();
    }
    let golden = std::fs::read(path).unwrap();
    assert_eq!(bytes, golden);

    let stored = |(position, stream, version, id, kind, data, metadata): Stored| {
        let event = NewEvent::with_id(EventId(id), kind, data).metadata(metadata);
        StoredEvent::new(EventPosition(position), Arc::from(stream), StreamVersion(version), event)
    };
    let mut events: Vec<_> = wire::decode::<Vec<Stored>>(&golden).unwrap().into_iter().map(stored).collect();
    let (mut restored, mut folded) = (Root::<Account>::new("ada"), Root::<Account>::new("ada"));
    restored.restore(&events.pop().unwrap()).unwrap();
    assert!(matches!(folded.fold(&events[1..]), Err(UnreadableEvent::OutOfOrder { .. })));
    folded.fold(&events).unwrap();
    assert_eq!((restored.version(), folded.version()), (StreamVersion(10), StreamVersion(10)));
}

#[test]
fn only_a_subscriber_ignores_an_added_field() {
    #[derive(Default, Serialize, Deserialize)]
    struct Profile;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Renamed {
        name: String,
    }

    impl Aggregate for Profile {
        const NAME: &str = "profile";
        type Command = ();
        type Event = Renamed;
        type Rejection = ();

        fn decide(&self, (): &()) -> Result<Vec<Renamed>, ()> {
            Err(())
        }

        fn evolve(&mut self, _: &Renamed) {}
    }

    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let data =
        Encoding::SelfDescribing.encode(&serde_json::json!({"name": "Ada", "title": "Countess"})).unwrap();
    node.append("profile/1", StreamVersion::EMPTY, [NewEvent::new("profile", data)]).wait().unwrap();
    let events = node.read_all(EventPosition::START, 1).wait().unwrap();
    assert_eq!(aggregate::decode::<Profile>(&events[0]), Ok(Some(("1", Renamed { name: "Ada".into() }))));
    let lossy = UnreadableEvent::Undecodable { position: events[0].position, cause: DecodeError::Lossy };
    assert_eq!(Root::<Profile>::new("1").fold(&events), Err(lossy));
    node.close().unwrap();
}

/// This must compile: it names no bound on commands or events.
fn read_as_task<A: Aggregate<Rejection: Send> + Send + 'static>(
    repository: &Repository<A>,
) -> impl Future<Output = Option<StreamVersion>> + Send {
    let read = repository.read("ada", |root| root.version());
    async { read.await.ok() }
}

#[test]
fn a_read_is_send_whatever_the_commands_are() {
    let repository = Repository::<Account>::in_memory();
    let mut read = std::pin::pin!(read_as_task(&repository));
    let polled = read.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
    assert_eq!(polled, std::task::Poll::Ready(Some(StreamVersion::EMPTY)));
}
