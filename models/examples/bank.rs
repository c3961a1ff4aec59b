//! Model checks an application on Raft: a client pays into an account, exactly once. The client repeats a payment at
//! each new leader until it is confirmed. So a payment may be committed twice, but must count once (Ongaro 2014, 6.3).
//!
//! ```text
//! cargo run --profile checks -p quorate-models --example bank -- check
//! BUG=retries cargo run --profile checks -p quorate-models --example bank -- check --draw bank.svg
//! BUG=early cargo run --profile checks -p quorate-models --example bank -- check --draw bank.svg
//! ```
//!
//! The planted bugs: `retries` counts a payment each time it is committed; `early` counts it when a leader has accepted
//! it, before it is committed.
//!
//! Implement `quorate_models::raft::Application`, and pass it to `RaftSpec::with_application`. The checker then verifies your
//! properties, those of Raft, and that replicas agree. It assumes that a replica stores its state and its applied index in one atomic
//! write, and it saves no snapshots.

use std::collections::BTreeSet;
use std::process::ExitCode;

use quorate::id::{NodeId, Permute, RequestId};
use quorate::raft::{Entry, Notice, Request};
use quorate_check::check::{Level, Protocol};
use quorate_check::cli::{self, Registry};
use quorate_check::spec::Property;
use quorate_check::world::{Limits, World};
use quorate_models::raft::{Application, RaftSpec};

/// The value of each payment.
const AMOUNT: u64 = 10;
/// The safety property: the balance is the sum of the committed payments, each counted once.
pub(crate) const PAID_ONCE: &str = "each payment that was committed is paid once";

/// The planted bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    Retries,
    Early,
}

/// The application. A command is the number of a payment, from 1.
#[derive(Clone, Debug)]
struct Bank(Bug);

/// The state of a replica: the balance, and the number of the last payment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
struct Account {
    balance: u64,
    last: u64,
}

impl Bank {
    fn pay(&self, account: &mut Account, payment: u64) {
        if payment > account.last || self.0 == Bug::Retries {
            account.balance = account.balance.saturating_add(AMOUNT);
            account.last = account.last.max(payment);
        }
    }
}

impl Application for Bank {
    type Command = u64;
    type Replica = Account;

    /// The client asks for the payment after the last one that any replica has made.
    fn requests(&self, world: &World<RaftSpec<Self>>, _leader: NodeId, requests: &mut Vec<Request<u64>>) {
        let made = world.history().replicas.iter().map(|account| account.last).max().unwrap_or(0);
        let payment = made.saturating_add(1);
        requests.push(Request::Propose { id: RequestId(payment), commands: [payment].into_iter().collect() });
    }

    fn on_notice(&self, account: &mut Account, notice: &Notice<u64>) -> Result<(), &'static str> {
        match notice {
            Notice::Committed { entries, .. } => {
                entries.iter().filter_map(Entry::command).for_each(|payment| self.pay(account, *payment));
            }
            Notice::Accepted { id, .. } if self.0 == Bug::Early => self.pay(account, id.0),
            _ => {}
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<RaftSpec<Self>>> {
        vec![
            Property::always(PAID_ONCE, |world| {
                world.nodes().iter().zip(&world.history().replicas).all(|(node, account)| {
                    let payments: BTreeSet<u64> = payments(world, node.applied).collect();
                    account.balance == AMOUNT * payments.len() as u64
                })
            }),
            Property::sometimes("a payment is committed twice", |world| {
                let payments: Vec<u64> = payments(world, u64::MAX).collect();
                (1..payments.len()).any(|at| payments[..at].contains(&payments[at]))
            }),
        ]
    }

    fn show(&self, payment: &u64) -> String {
        format!("payment {payment}")
    }
}

/// The payments among the first `applied` committed entries.
fn payments(world: &World<RaftSpec<Bank>>, applied: u64) -> impl Iterator<Item = u64> {
    (0..applied).zip(&world.history().committed).filter_map(|(_, chosen)| chosen.entry.command().copied())
}

/// The bank on Raft in four worlds, and a command line over them.
pub(crate) fn registry(bug: Bug) -> Registry {
    // Three nodes. The initial state has a leader, which has just received the first payment. At quick bounds, it does not
    // repeat lost messages.
    let led = move |level| {
        let mut spec = RaftSpec::with_application(3, 2, Bank(bug));
        spec.starts_with_leader = true;
        spec.has_probes = level != Level::Quick;
        let crashes = if level == Level::Quick { 0 } else { 1 };
        (spec.configured(|config| config.max_inflight_messages = 1), limits(2, crashes, 2))
    };
    let alone = move |level| {
        let times = if level == Level::Quick { 3 } else { 4 };
        (RaftSpec::with_application(1, times, Bank(bug)), limits(2, times, times))
    };
    let pair = move |level| {
        let crashes = if level == Level::Quick { 1 } else { 2 };
        let mut spec = RaftSpec::with_application(2, 2, Bank(bug));
        spec.has_probes = level != Level::Quick;
        (spec, limits(2, crashes, 2))
    };
    // `RaftSpec` also claims that a leader's entries are eventually committed, replicated and applied. Only a
    // liveness world can judge those claims, and `check` fails if no world does. This one has a follower,
    // because a single node makes no claim about replication.
    let settles = move |level| {
        let mut spec = RaftSpec::with_application(2, 1, Bank(bug));
        spec.starts_with_leader = true;
        let crashes = if level == Level::Quick { 0 } else { 1 };
        (spec, limits(2, crashes, 2))
    };
    let bank = Protocol::new("bank", "Ongaro, Consensus: Bridging Theory and Practice, 2014, 6.3")
        .world("alone", "one node, its disk and its crashes", alone)
        .world("pair", "two nodes, of which either crashes", pair)
        .world("led", "payments asked again, under changing leaders", led)
        .liveness("settles", "progress despite lost messages", settles);
    Registry::new("cargo run -p quorate-models --example bank --", vec![bank])
}

fn limits(in_flight: u64, crashes: u64, requests: u64) -> Limits {
    let (in_flight, duplicates) = (Some(in_flight), Some(0));
    Limits { in_flight, duplicates, crashes: Some(crashes), requests: Some(requests), ..Limits::default() }
}

fn main() -> ExitCode {
    let bug = match std::env::var("BUG").as_deref() {
        Ok("retries") => Bug::Retries,
        Ok("early") => Bug::Early,
        _ => Bug::None,
    };
    cli::main(&registry(bug))
}
