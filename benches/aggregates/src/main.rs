//! Nanoseconds of CPU time for a command in memory, by the length of the aggregate's history. Libraries take turns, and the
//! fastest round of each counts.
//!
//! quorate encodes each event, checks that it reads back, and appends it to the real state machine, which checks version and id.
//! The `MemStore` of cqrs-es does none of that, but clones and folds the history for each command. It also prints two lines, which
//! go to `/dev/null`. Their cost is measured alone, and subtracted.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use cqrs_es::{CqrsFramework, EventStore, event_sink::EventSink, mem_store::MemStore};
use quorate::driver::events::Repository;
use serde::{Deserialize, Serialize};

const COMMANDS: usize = 10_000;
const ROUNDS: usize = 5;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account(u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Deposited(u64),
}

impl quorate::events::aggregate::Aggregate for Account {
    const NAME: &str = "account";
    type Command = u64;
    type Event = Event;
    type Rejection = Infallible;

    fn decide(&self, amount: &u64) -> Result<Vec<Event>, Infallible> {
        Ok(vec![Event::Deposited(*amount)])
    }

    fn evolve(&mut self, Event::Deposited(amount): &Event) {
        self.0 += amount;
    }
}

impl cqrs_es::DomainEvent for Event {
    fn event_type(&self) -> String {
        "Deposited".to_owned()
    }

    fn event_version(&self) -> String {
        "1".to_owned()
    }
}

impl cqrs_es::Aggregate for Account {
    const TYPE: &str = "account";
    type Command = u64;
    type Event = Event;
    type Error = Infallible;
    type Services = ();

    async fn handle(&mut self, amount: u64, (): &(), sink: &EventSink<Self>) -> Result<(), Infallible> {
        sink.write(Event::Deposited(amount), self).await;
        Ok(())
    }

    fn apply(&mut self, Event::Deposited(amount): Event) {
        self.0 += amount;
    }
}

fn main() -> std::io::Result<()> {
    let mut table = File::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    rustix::stdio::dup2_stdout(File::create("/dev/null")?)?;
    writeln!(
        table,
        "| commands for each account | quorate | cqrs-es | without its printing | ratio |\n|--:|--:|--:|--:|--:|"
    )?;
    for length in [1, 10, 100, 1000] {
        let ids: Vec<_> = (0..COMMANDS / length).map(|number| format!("account-{number}")).collect();
        let mut best = [f64::INFINITY; 3];
        for _ in 0..ROUNDS {
            let round = [ours(&ids, length), theirs(&ids, length), time(&ids, length, print_as_mem_store)];
            best = [0, 1, 2].map(|at| best[at].min(round[at]));
        }
        let (ours, theirs, silent) = (best[0], best[1], best[1] - best[2]);
        writeln!(table, "| {length} | {ours:.0} | {theirs:.0} | {silent:.0} | {:.1} |", silent / ours)?;
    }
    Ok(())
}

fn ours(ids: &[String], length: usize) -> f64 {
    let accounts = Repository::<Account>::in_memory();
    let nanos = time(ids, length, |id| _ = ready(accounts.execute(id, 3)).unwrap());
    assert_eq!(ready(accounts.read(&ids[0], |root| root.state().0)).unwrap(), 3 * length as u64);
    nanos
}

fn theirs(ids: &[String], length: usize) -> f64 {
    let store = MemStore::<Account>::default();
    let accounts = CqrsFramework::new(store.clone(), Vec::new(), ());
    let nanos = time(ids, length, |id| ready(accounts.execute(id, 3)).unwrap());
    assert_eq!(ready(store.load_aggregate(&ids[0])).unwrap().aggregate.0, 3 * length as u64);
    nanos
}

fn print_as_mem_store(id: &str) {
    for _ in 0..2 {
        println!("a line of like length: {} events for '{id}'", id.len());
    }
}

/// The mean time of a command, when the accounts take turns.
fn time(ids: &[String], length: usize, mut command: impl FnMut(&str)) -> f64 {
    let used = harness::cpu_time(|| (0..length).flat_map(|_| ids).for_each(|id| command(id)));
    used.as_secs_f64() * 1e9 / COMMANDS as f64
}

/// Neither library waits for anything here, so no executor is measured.
fn ready<T>(work: impl Future<Output = T>) -> T {
    let Poll::Ready(result) = pin!(work).poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("it waits")
    };
    result
}
