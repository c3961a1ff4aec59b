//! Commands run at most once and decide on the current state. A projection applies each event once, and shows a reader its own write.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate::driver::events::{EventNode, ProjectionError, Projector, Repository};
use quorate::events::aggregate::{self, Aggregate, AggregateError};
use quorate::events::projection::{Batch, Change, Checkpoint, Slot, View};
use quorate::events::{EventError, EventPosition, StoredEvent};
use quorate::testing::simulation::{Sim, Simulation};
use serde::{Deserialize, Serialize};

use super::fixture::{
    MOMENT, NODES, SECOND, Verdict, assert_recovered, beside, cluster, eventually, in_time, late_at_times,
};

const ACCOUNTS: [&str; 3] = ["ada", "bob", "eve"];
const CLIENTS_PER_NODE: usize = 2;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_aggregates_and_projections() {
    let rare =
        ["command: repeat", "command: rejected", "view: failed", "view: rebuilt", "view: has the own write"];
    Simulation::new(0..20).must_reach(rare).run(async |sim| {
        let nodes = cluster(sim).await;
        let bank = Bank {
            sim,
            payments: RefCell::default(),
            rejections: RefCell::default(),
            database: Database { sim, tables: Arc::default() },
        };
        let server = async |at: usize| {
            while sim.faults_continue() {
                _ = nodes.all()[at].call(async |node| bank.serve(node).await).await;
                sim.delay(SECOND).await;
            }
        };
        in_time(sim, "all calls have ended", sim.with_faults(sim.concurrently(NODES, server))).await;
        assert_recovered(sim, &nodes).await;
        let log = nodes.retry(async |node| node.read_all(EventPosition::START, usize::MAX).await).await;
        bank.check_rejections(&log);
        bank.check(&log);

        let project = async |node: &EventNode| bank.project(&Projector::new(node, 2)).await;
        let positions: Vec<_> = log.iter().map(|event| event.position).collect();
        let is_complete = async || {
            let tables = bank.database.tables.lock().unwrap();
            tables.checkpoint.version() == 2 && tables.live.starts_with(&positions)
        };
        let projector = async |_| _ = nodes.any().call(&project).await;
        beside(sim, 1, projector, eventually(sim, "the view has each event", is_complete)).await;
    });
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
}

#[derive(Serialize, Deserialize)]
struct Paid {
    number: usize,
    /// The new balance, which shows the state on which the command has decided.
    balance: i64,
}

impl Aggregate for Account {
    const NAME: &str = "account";
    const SNAPSHOT_INTERVAL: u64 = 8;
    /// The number of a payment, and its amount.
    type Command = (usize, i64);
    type Event = Paid;
    type Rejection = ();

    fn decide(&self, &(number, amount): &(usize, i64)) -> Result<Vec<Paid>, ()> {
        let balance = self.balance + amount;
        if balance < 0 { Err(()) } else { Ok(vec![Paid { number, balance }]) }
    }

    fn evolve(&mut self, paid: &Paid) {
        self.balance = paid.balance;
    }
}

#[derive(Clone, Copy, Debug)]
struct Payment {
    account: &'static str,
    amount: i64,
    has_key: bool,
    calls: u32,
    verdict: Verdict<EventPosition>,
}

struct Bank {
    sim: Sim,
    payments: RefCell<Vec<Payment>>,
    /// The number of each rejected payment, and the last event that was acknowledged before its call.
    rejections: RefCell<Vec<(usize, Option<EventPosition>)>>,
    database: Database,
}

impl Bank {
    /// The application in one process. A later deployment has a new version of the view.
    async fn serve(&self, node: &EventNode) {
        let sim = self.sim;
        let accounts = Repository::new(node).with_cache(sim.vary("cache", ACCOUNTS.len(), &[1]));
        let projector = Projector::new(node, if sim.now() < 15 * SECOND { 1 } else { 2 });
        let client = async |_| {
            while sim.faults_continue() {
                if let Some(position) = self.pay(&accounts).await
                    && projector.wait_for(position).await.is_ok()
                {
                    sim.count("view: has the own write");
                    let is_visible = self.database.tables.lock().unwrap().live.contains(&position);
                    assert!(is_visible, "the view lacks the awaited {position:?}");
                }
                sim.delay(4 * SECOND).await;
            }
        };
        beside(sim, 1, async |_| self.project(&projector).await, sim.concurrently(CLIENTS_PER_NODE, client))
            .await;
    }

    async fn project(&self, projector: &Projector) {
        match projector.run(&mut self.database.clone()).await.unwrap_err() {
            ProjectionError::View(_) => self.sim.count("view: failed"),
            ProjectionError::Superseded { version: 1, .. } | ProjectionError::Log(EventError::Request(_)) => {
            }
            error => panic!("a valid projection fails: {error:?}"),
        }
    }

    /// The number of a new payment, or of an earlier one with a key. Its first call may still be running at another node.
    fn choose_payment(&self) -> usize {
        let sim = self.sim;
        let mut payments = self.payments.borrow_mut();
        let repeats_any = sim.one_in(8);
        let is_repeated =
            |it: &Payment| it.has_key && it.calls == 1 && (repeats_any || it.verdict == Verdict::Unknown);
        if let Some(number) = payments.iter().rposition(is_repeated) {
            payments[number].calls += 1;
            if payments[number].verdict == Verdict::NotStored {
                payments[number].verdict = Verdict::Unknown;
            }
            return number;
        }
        let account = sim.pick(&ACCOUNTS);
        let amount = sim.pick(&[1, 2, -3]);
        payments.push(Payment {
            account,
            amount,
            has_key: sim.one_in(2),
            calls: 1,
            verdict: Verdict::Unknown,
        });
        payments.len() - 1
    }

    async fn pay(&self, accounts: &Repository<Account>) -> Option<EventPosition> {
        let sim = self.sim;
        let number = self.choose_payment();
        let Payment { account, amount, has_key, verdict: earlier, .. } = self.payments.borrow()[number];
        let acknowledged = self.last_acknowledged();
        let result = if has_key {
            accounts.execute_once(account, number.to_string(), (number, amount)).await
        } else {
            late_at_times(sim, accounts.execute(account, (number, amount))).await
        };
        let payment = &mut self.payments.borrow_mut()[number];
        let verdict = match result {
            Ok(appended) => {
                if appended.is_repeat {
                    sim.count("command: repeat");
                }
                let stored = Verdict::Stored(appended.position);
                assert!(
                    [Verdict::Unknown, stored].contains(&payment.verdict),
                    "{payment:?} has a second result"
                );
                payment.verdict = stored;
                return Some(appended.position);
            }
            Err(AggregateError::Rejected(())) => {
                assert!(earlier == Verdict::Unknown, "the repetition of {payment:?} is rejected");
                sim.count("command: rejected");
                self.rejections.borrow_mut().push((number, acknowledged));
                Verdict::NotStored
            }
            Err(AggregateError::Store(EventError::Request(error))) => Verdict::after(sim, error),
            Err(error) => panic!("a valid command fails: {error:?}"),
        };
        // The failure of one call proves nothing about another one.
        if payment.calls == 1 {
            payment.verdict = verdict;
        }
        None
    }

    fn last_acknowledged(&self) -> Option<EventPosition> {
        let position = |payment: &Payment| match payment.verdict {
            Verdict::Stored(position) => Some(position),
            Verdict::NotStored | Verdict::Unknown => None,
        };
        self.payments.borrow().iter().filter_map(position).max()
    }

    /// A rejection needs too low a balance at some time since its call began.
    fn check_rejections(&self, log: &[StoredEvent]) {
        let payments = self.payments.borrow();
        let paid =
            |event: &StoredEvent| Some((event.position, aggregate::decode::<Account>(event).unwrap()?.1));
        let events: Vec<_> = log.iter().filter_map(paid).collect();
        for (number, acknowledged) in self.rejections.take() {
            let Payment { account, amount, .. } = payments[number];
            let mut lowest = 0;
            for (position, paid) in events.iter().filter(|(_, paid)| payments[paid.number].account == account)
            {
                lowest =
                    if Some(*position) <= acknowledged { paid.balance } else { lowest.min(paid.balance) };
            }
            assert!(lowest + amount < 0, "payment {number} was rejected on a stale state");
        }
    }

    fn check(&self, log: &[StoredEvent]) {
        let payments = self.payments.take();
        let mut places = vec![Vec::new(); payments.len()];
        let mut balances = BTreeMap::<_, i64>::new();
        for event in log {
            let Some((account, paid)) = aggregate::decode::<Account>(event).unwrap() else { continue };
            let balance = balances.entry(account).or_default();
            *balance += payments[paid.number].amount;
            assert_eq!(paid.balance, *balance, "payment {} was decided on a stale state", paid.number);
            places[paid.number].push(event.position);
        }
        for (number, payment) in payments.iter().enumerate() {
            payment.verdict.check(self.sim, number, &places[number]);
        }
    }
}

/// A slow database outside of the nodes. The reply to a commit may be lost.
#[derive(Clone)]
struct Database {
    sim: Sim,
    tables: Arc<Mutex<Tables>>,
}

/// The positions of the applied events.
#[derive(Default)]
struct Tables {
    live: Vec<EventPosition>,
    rebuilt: Vec<EventPosition>,
    checkpoint: Checkpoint,
}

impl View for Database {
    type Error = &'static str;

    async fn update(&mut self, batch: Batch<'_>) -> Result<Checkpoint, &'static str> {
        self.sim.delay(MOMENT).await;
        let tables = &mut *self.tables.lock().unwrap();
        let (changes, checkpoint) = batch.plan(tables.checkpoint);
        for change in changes {
            match change {
                Change::Reset => tables.rebuilt.clear(),
                Change::Apply(slot, event) => {
                    let rows =
                        if matches!(slot, Slot::Live) { &mut tables.live } else { &mut tables.rebuilt };
                    rows.push(event.position);
                    assert_eq!(event.position.0, rows.len() as u64, "the view has a gap or a repeat");
                }
                Change::Swap => {
                    if !tables.live.is_empty() {
                        self.sim.count("view: rebuilt");
                    }
                    tables.live = std::mem::take(&mut tables.rebuilt);
                }
            }
        }
        tables.checkpoint = checkpoint;
        if self.sim.one_in(30) { Err("the connection is lost") } else { Ok(checkpoint) }
    }
}
