//! Customers start, approve and cancel orders under random faults.
//!
//! An acknowledged request survives, and a rejected one has no effect. Each saga ends or asks for an operator. A completed saga has
//! each of its effects once, and a compensated one has none.

mod burst;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use quorate::driver::StartError;
use quorate::driver::sagas::{Error, Filter, Refusal, Reply, Report, Saga, Sagas, Setup, Status};
use quorate::id::NodeId;
use quorate::saga::{Cause, Resolution};
use quorate::testing::simulation::{Boot, Down, Fault, Sim, SimNodes, Simulation};

use self::burst::Burst;
use super::shop::{APPROVAL, LONGEST_LATENCY, POLL_PAUSE, Shop, Token};
use crate::sites::{assert_ready_nodes_serve, draw_links};

const CUSTOMERS: usize = 5;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Longer than a leader needs to notice that it has no quorum.
const DEPOSITION: Duration = Duration::from_secs(4);
const PATIENCE: Duration = Duration::from_secs(120);

const PATHS: [&str; 14] = [
    "burst",
    "completed",
    "cancelled",
    "deadline exceeded",
    "refused",
    "attempts exhausted",
    "operator needed",
    "reply unknown",
    "step deduplicated",
    "step polls",
    "compensation polls",
    "step woken",
    "unknown outcome compensated",
    "sagas: a call waits for an earlier one",
];

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn orders_in_one_directory() {
    Simulation::new(0..24).must_reach(PATHS).run(async |sim| place_orders(sim, 1).await);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn orders_on_three_replicas() {
    let paths = ["sagas: a leadership ends", "unknown request applied"];
    Simulation::new(0..16).must_reach(PATHS).must_reach(paths).run(async |sim| place_orders(sim, 3).await);
}

async fn place_orders(sim: Sim, replicas: usize) {
    draw_links(sim);
    let shop = Shop::new(sim);
    let saga = shop.saga();
    let defined = saga.clone();
    let burst = Burst::new(sim);
    let sale = burst.saga.clone();
    let nodes = sim.nodes(replicas, move |boot| Ok(open(boot, Setup::new().with(&defined).with(&sale))?));
    let customers = Customers {
        sim,
        shop,
        saga,
        nodes,
        leader: Cell::default(),
        tokens: Cell::default(),
        ended: RefCell::default(),
    };
    sim.with_faults(sim.concurrently(CUSTOMERS + 2, async |number| {
        if number == CUSTOMERS {
            return customers.depose_leaders().await;
        }
        if number > CUSTOMERS {
            return customers.wake_steps().await;
        }
        while sim.faults_continue() {
            let wish = match sim.random(0..8) {
                0 => Wish { approves: false, cancels: false },
                1 => Wish { approves: false, cancels: true },
                2 => Wish { approves: true, cancels: true },
                _ => Wish::BUY,
            };
            sim.timeout(PATIENCE, customers.order(wish)).await.expect("an order never ends");
        }
    }))
    .await;
    sim.timeout(PATIENCE, customers.check_recovery()).await.expect("the store does not recover");
    burst.run(&customers.nodes).await;
}

fn open(boot: &Boot, mut setup: Setup) -> Result<Sagas, StartError> {
    let sim = boot.sim();
    if boot.members().len() > 1 {
        setup = setup.replicated(boot.cluster(), boot.me(), boot.members());
    }
    boot.vary_limits(&mut setup.options.limits);
    if let Some(raft) = &mut setup.raft {
        boot.vary_raft(raft);
        raft.max_uncommitted_bytes = sim.vary("max_uncommitted_bytes", raft.max_uncommitted_bytes, &[256]);
    }
    let config = &mut setup.config;
    config.max_calls = sim.vary("max_calls", config.max_calls, &[1, 2]);
    config.max_restarts = sim.vary("max_restarts", config.max_restarts, &[1, 2]);
    config.set_log_entries_per_saga(sim.vary("log_entries_per_saga", config.log_entries_per_saga(), &[0, 1]));
    if boot.is_first() {
        setup.create(boot.directory())?;
    }
    setup.open(boot.directory())
}

#[derive(Clone, Copy)]
struct Wish {
    approves: bool,
    cancels: bool,
}

impl Wish {
    const BUY: Self = Self { approves: true, cancels: false };
}

struct Customers {
    sim: Sim,
    shop: Shop,
    saga: Saga<Token>,
    nodes: SimNodes<Sagas>,
    leader: Cell<Option<NodeId>>,
    tokens: Cell<Token>,
    ended: RefCell<Vec<Report>>,
}

/// What the attempts of one request were told. Each has its own token, so a stored value shows which one took effect.
#[derive(Debug, Default)]
struct Attempts {
    acknowledged: Option<Token>,
    unknown: Vec<Token>,
}

impl Attempts {
    fn judge(&self, sim: Sim, stored: Option<Token>) {
        if self.acknowledged.is_some() {
            assert!(stored == self.acknowledged, "an acknowledged value is lost: {self:?}, {stored:?}");
        } else if let Some(token) = stored {
            assert!(self.unknown.contains(&token), "the rejected request {token} took effect: {self:?}");
            sim.count("unknown request applied");
        }
    }
}

impl Customers {
    /// Leads one order to its end, and judges it.
    async fn order(&self, wish: Wish) -> Report {
        let key = format!("order-{}", self.token());
        let (starts, reply) = self.request(|sagas, token| sagas.start(&self.saga, &key, &token)).await;
        let (Ok(started) | Err(Error::KeyInUse(started))) = reply else { panic!("{key}: {reply:?}") };
        let signals = if wish.approves { self.approve(&key).await } else { Attempts::default() };
        let cancels = if wish.cancels { self.cancel(&key).await } else { Attempts::default() };
        let report = self.finish(&started).await;

        assert_eq!(report.id(), started.id(), "{key} has named two sagas");
        starts.judge(self.sim, report.input().ok());
        signals.judge(self.sim, report.result(APPROVAL).ok());
        self.shop.judge(&report);
        // A cancellation is repeated until it has a reply, and the repetition of one that took effect succeeds.
        let is_cancelled = cancels.acknowledged.is_some();
        let is_approved = report.result::<Token>(APPROVAL).is_ok();
        self.sim.count(match report.cause() {
            None if is_approved && !is_cancelled => "completed",
            Some(Cause::Cancelled) if is_cancelled => "cancelled",
            Some(Cause::DeadlineExceeded) if !is_approved => "deadline exceeded",
            Some(Cause::Refused(_)) => "refused",
            Some(Cause::Exhausted(_)) => "attempts exhausted",
            _ => panic!("{report} contradicts the signals {signals:?} or the cancellations {cancels:?}"),
        });
        self.ended.borrow_mut().push(report.clone());
        report
    }

    async fn approve(&self, key: &str) -> Attempts {
        if self.sim.faults_continue() {
            self.sim.delay(LONGEST_PAUSE).await;
        }
        match self.request(|sagas, token| sagas.signal(key, APPROVAL, &token)).await {
            (attempts, Ok(_) | Err(Error::Refused(Refusal::SignalTooLate | Refusal::AlreadySignalled))) => {
                attempts
            }
            (_, Err(error)) => panic!("{key}: {error}"),
        }
    }

    async fn cancel(&self, key: &str) -> Attempts {
        self.sim.delay(LONGEST_PAUSE).await;
        match self.request(|sagas, _| sagas.cancel(key)).await {
            (attempts, Ok(_) | Err(Error::Refused(Refusal::PastPivot))) => attempts,
            (_, Err(error)) => panic!("{key}: {error}"),
        }
    }

    /// Waits for the end of a saga, and retries its stuck steps as an operator would.
    async fn finish(&self, started: &Report) -> Report {
        let key = started.key();
        let input = started.input().unwrap();
        let wait = |sagas: &Sagas, token: Token| {
            if token.is_multiple_of(2) { sagas.wait(key) } else { sagas.run(&self.saga, key, &input) }
        };
        loop {
            let stuck = match self.request(wait).await.1 {
                Ok(report) => return report,
                Err(Error::NeedsOperator(report)) if report.status() == Status::Stuck => report,
                Err(error) => panic!("{key}: {error}"),
            };
            self.sim.count("operator needed");
            match self.request(|sagas, _| sagas.resolve(key, stuck.stuck()[0], Resolution::Retry)).await {
                (_, Ok(_)) => {}
                (attempts, Err(Error::Refused(Refusal::NotStuck))) if !attempts.unknown.is_empty() => {}
                (_, Err(error)) => panic!("no rejected request may have changed {stuck}: {error}"),
            }
        }
    }

    /// Repeats a request at random nodes until the engine replies to it.
    async fn request(
        &self,
        send: impl Fn(&Sagas, Token) -> Reply<Report>,
    ) -> (Attempts, Result<Report, Error>) {
        let mut attempts = Attempts::default();
        loop {
            let node = self.nodes.any();
            let token = self.token();
            let call = async |sagas: &Sagas| {
                self.leader.set(sagas.leader().or(self.leader.get()));
                send(sagas, token).await
            };
            match node.call(call).await {
                Ok(Err(Error::Busy)) => self.sim.count("busy"),
                Ok(Err(Error::Stopped | Error::NotLeader { .. })) | Err(Down::NotRunning) => {}
                Ok(Err(Error::Unknown)) | Err(_) => {
                    self.sim.count("reply unknown");
                    attempts.unknown.push(token);
                }
                Ok(reply) => {
                    attempts.acknowledged = reply.is_ok().then_some(token);
                    return (attempts, reply);
                }
            }
            self.sim.delay(RETRY_PAUSE).await;
        }
    }

    /// A wake meets its step in the pause, in a later call, or after its end.
    async fn wake_steps(&self) {
        while self.sim.faults_continue() {
            self.sim.delay(2 * POLL_PAUSE).await;
            let Some((key, step)) = self.shop.take_polling() else { continue };
            let (_, reply) = self.request(|sagas, _| sagas.wake(&key, step)).await;
            reply.expect("a wake suits each state of a step");
            self.sim.count("step woken");
        }
    }

    /// Random faults seldom depose a leader that stays alive. This one still sends its entries, so they commit without its knowledge.
    async fn depose_leaders(&self) {
        let sim = self.sim;
        sim.sleep(DEPOSITION).await;
        while sim.faults_continue() {
            if let Some(leader) = self.leader.get().filter(|_| self.nodes.all().len() > 1) {
                let fault = Fault::DropIncoming(leader.into());
                sim.inject(fault);
                sim.sleep(DEPOSITION).await;
                sim.heal(fault);
            }
            sim.sleep(DEPOSITION).await;
        }
    }

    fn token(&self) -> Token {
        self.tokens.replace(self.tokens.get() + 1)
    }

    /// A new order completes, all nodes are healthy, and no ended saga has changed.
    async fn check_recovery(&self) {
        self.sim.sleep(2 * LONGEST_LATENCY).await;
        let report = self.order(Wish::BUY).await;
        assert_eq!(report.status(), Status::Completed, "after the faults: {report}");
        assert!(self.shop.is_idle(), "a function has outlived its saga");
        for node in self.nodes.all() {
            let health = node.call(async |sagas| sagas.health()).await.unwrap();
            assert!(health.is_running() && health.peers.iter().all(|peer| peer.is_connected), "{health}");
        }
        let list = async |sagas: &Sagas| sagas.list(Filter::All, None, 1).await.map(drop);
        assert_ready_nodes_serve(self.sim, &self.nodes, |sagas| sagas.cluster().health(), list).await;
        let listed = self.nodes.retry(async |sagas| sagas.list(Filter::All, None, usize::MAX).await).await;
        let mut ended = self.ended.take();
        ended.sort_by_key(Report::id);
        assert_eq!(listed.len(), ended.len(), "the number of sagas");
        for (listed, ended) in listed.iter().zip(&ended) {
            assert_eq!(listed.state(), ended.state(), "an ended saga has changed");
            self.shop.judge(listed);
        }
    }
}
