//! The checker of state machines finds one planted bug for each kind of fault, and only with that fault.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate_check::check::Protocol;
use quorate_check::simulate::{HEALS, Options, Rng};
use quorate_check::state_machine::{
    Client, Entry, Model, Property, REPLICAS_AGREE, Reply, SNAPSHOTS_PRESERVE_BEHAVIOUR, Scope, View, check,
    fuzz,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Bug {
    #[default]
    None,
    /// A client repeats a write whose outcome is unknown.
    Retries,
    /// A client repeats its write after a crash.
    Restarts,
    /// A client reads at any replica.
    ReadsLocally,
    /// A client believes that log time is at most its own clock.
    TrustsClock,
    /// A snapshot lacks the count.
    Forgets,
    /// The model never counts as settled.
    NeverSettles,
}

#[derive(Clone, Debug, Default, Hash)]
struct Counter {
    bug: Bug,
    count: u64,
    elapsed: Duration,
    /// A cache, which a snapshot may omit.
    is_warm: bool,
}

impl StateMachine for Counter {
    type Command = ();
    type Response = u64;
    type Query = ();
    type Answer = (u64, Duration);
    type Snapshot = [(u64, Duration); 1];

    fn apply(&mut self, _index: Index, (): ()) -> u64 {
        (self.count, self.is_warm) = (self.count + 1, true);
        self.count
    }

    fn advance(&mut self, _index: Index, elapsed: Duration) {
        self.elapsed += elapsed;
    }

    fn query(&self, (): ()) -> (u64, Duration) {
        (self.count, self.elapsed)
    }

    fn snapshot(&self) -> Self::Snapshot {
        [(if self.bug == Bug::Forgets { 0 } else { self.count }, self.elapsed)]
    }

    fn restore(&mut self, part: (u64, Duration)) {
        (self.count, self.elapsed) = part;
    }
}

const ONCE: &str = "each order counts at most once";
const FRESH: &str = "a read sees every acknowledged write";
const TIMELY: &str = "log time is not ahead of a client's clock";
const LOGGED: &str = "the ghost state follows the log";
const DONE: &str = "all orders are counted";

/// Each client orders, and then reads.
#[derive(Clone, Debug, Hash)]
struct Buyers {
    bug: Bug,
    orders: u64,
    begun: u64,
    acknowledged: u64,
    is_busy: [bool; 2],
}

const fn buyers(bug: Bug, orders: u64) -> Buyers {
    Buyers { bug, orders, begun: 0, acknowledged: 0, is_busy: [false; 2] }
}

/// The simulation and the fuzzer draw the model with this bug.
#[derive(Clone, Debug, Hash)]
struct Shop<const BUG: usize = 0>(Buyers);
const DRAWN: [Bug; 4] = [Bug::None, Bug::Retries, Bug::Forgets, Bug::NeverSettles];

impl<const BUG: usize> Model for Shop<BUG> {
    type State = Counter;
    type Action = ();
    /// For a read: the highest count that was acknowledged before it.
    type Tag = Option<u64>;
    type Ghost = u64;

    fn actions(&self, client: usize, _now: Time) -> Vec<()> {
        (!self.0.is_busy[client] && self.0.begun < self.0.orders).then_some(()).into_iter().collect()
    }

    fn act(&mut self, (): (), cx: &mut Client<'_, Self>) {
        (self.0.begun, self.0.is_busy[cx.id()]) = (self.0.begun + 1, true);
        cx.write(None, ());
    }

    fn reply(&mut self, tag: Option<u64>, reply: Reply<Counter>, cx: &mut Client<'_, Self>) {
        let Self(buyers) = self;
        match reply {
            Reply::Written(count) => {
                buyers.acknowledged = buyers.acknowledged.max(count);
                let read = if buyers.bug == Bug::ReadsLocally { Client::read_local } else { Client::read };
                read(cx, Some(buyers.acknowledged), ());
            }
            Reply::Read((count, elapsed)) => {
                cx.ensure(Some(count) >= tag, FRESH);
                let margin = Duration::from_secs((buyers.bug != Bug::TrustsClock).into());
                cx.ensure(elapsed <= cx.now().since(Time::ZERO) + margin, TIMELY);
                buyers.is_busy[cx.id()] = false;
            }
            Reply::Failed if buyers.bug == Bug::Retries && tag.is_none() => cx.write(None, ()),
            Reply::Failed => buyers.is_busy[cx.id()] = false,
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        if std::mem::take(&mut self.0.is_busy[cx.id()]) && self.0.bug == Bug::Restarts {
            cx.write(None, ());
        }
    }

    fn empty(&self) -> Counter {
        Counter { bug: self.0.bug, ..Counter::default() }
    }

    fn observe(
        ghost: &mut u64,
        _: &Counter,
        entry: Entry<'_, Counter>,
        after: &Counter,
    ) -> Result<(), &'static str> {
        match entry {
            Entry::Command { .. } => *ghost += 1,
            Entry::Restored { .. } => *ghost = after.count,
            _ => {}
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(FRESH),
            Property::observed(TIMELY),
            Property::always(ONCE, |view| view.state.count <= view.model.0.begun),
            Property::always(LOGGED, |view| *view.ghost == view.state.count),
            Property::sometimes(DONE, |view| view.state.count == view.model.0.orders),
        ]
    }

    fn sampled(_rng: &mut Rng) -> (Self, Scope) {
        (Self(buyers(DRAWN[BUG], 30)), Scope::new(2).crashes(1).drift(1))
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        view.model.0.bug != Bug::NeverSettles && view.model.0.begun == view.model.0.orders
    }
}

fn violated(bug: Bug, scope: Scope) -> Option<&'static str> {
    let report = check(Shop::<0>(buyers(bug, 2)), scope);
    assert!(report.violation.is_some() || (report.complete && report.holds()));
    report.violation.map(|violation| violation.property)
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_correct_model_survives_the_faults_together() {
    assert_eq!(violated(Bug::None, Scope::new(2).failures(1).crashes(1).ticks(1).drift(1).lag(1)), None);
}

#[test]
fn each_fault_exposes_its_bug() {
    let calm = || Scope::new(2).ticks(1);
    let cases = [
        (Bug::Retries, calm().failures(1), ONCE),
        (Bug::Restarts, calm().crashes(1), ONCE),
        (Bug::None, calm().duplicates(1), ONCE),
        (Bug::ReadsLocally, calm().lag(1), FRESH),
        (Bug::None, calm().restores(1), FRESH),
        (Bug::TrustsClock, calm().drift(1), TIMELY),
    ];
    for (bug, scope, property) in cases {
        assert_eq!((violated(bug, calm()), violated(bug, scope)), (None, Some(property)), "{bug:?}");
    }
}

#[test]
fn an_incomplete_snapshot_is_found_in_every_world() {
    assert_eq!(violated(Bug::Forgets, Scope::new(1)), Some(SNAPSHOTS_PRESERVE_BEHAVIOUR));
}

#[test]
fn a_trace_names_calls_and_ends_with_the_state() {
    let violation = check(Shop::<0>(buyers(Bug::Retries, 1)), Scope::new(1).failures(1)).violation.unwrap();
    assert_eq!(violation.steps.len(), 4, "{:#?}", violation.steps);
    assert!(violation.steps[1].contains("deliver Write(()) of client 0"), "{:#?}", violation.steps);
    assert!(violation.state.contains("count: 2") && violation.file.is_some(), "{}", violation.state);
}

#[test]
#[should_panic(expected = "is not a `sometimes` property")]
fn an_unknown_goal_is_refused() {
    let _ = check(Shop::<0>(buyers(Bug::None, 1)), Scope::new(1).goals(&[ONCE]));
}

/// The first property that one of the seeds violates on Raft.
fn simulated<const BUG: usize>(seeds: u64, events: u64) -> Option<&'static str> {
    let simulation = Protocol::new("shop", "").model_simulated::<Shop<BUG>>().simulation.unwrap();
    let options = Options { events, canary: false };
    let run = |seed| simulation.run(seed, &options, &AtomicBool::new(false)).unwrap();
    (0..seeds).find_map(|seed| run(seed).failure).map(|failure| failure.property)
}

/// The run heals only once the clients have placed all their orders, so even a short one sends calls and
/// replies over the simulated network.
#[test]
fn a_short_simulation_on_raft_holds_and_heals() {
    assert_eq!(simulated::<0>(1, 200), None);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_same_model_runs_on_raft() {
    assert_eq!(simulated::<0>(6, 2_000), None);
    assert_eq!(simulated::<1>(40, 2_000), Some(ONCE));
    assert!(matches!(simulated::<2>(40, 2_000), Some(REPLICAS_AGREE | FRESH | LOGGED)));
    assert_eq!(simulated::<3>(1, 100), Some(HEALS));
}

#[test]
fn a_model_is_a_fuzz_target() {
    let mut rng = Rng::new(0, "bytes");
    let bytes: Vec<u8> = (0..600).map(|_| rng.below(256).to_le_bytes()[0]).collect();
    assert!(fuzz::<Shop<0>>(&bytes).unwrap() > 100);
    assert!(fuzz::<Shop<1>>(&bytes).unwrap_err().contains(ONCE));
}
