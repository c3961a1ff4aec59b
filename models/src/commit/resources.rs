//! Checks a coordinator with local resources, as `driver::transactions` runs it. It uses the real `Host` and
//! `Dispatcher`, with model databases that survive a crash of the node.
//!
//! Any call to a database may fail. A prepare may still take effect after it has failed or its caller has
//! crashed. A listing of prepared branches is read at one moment and returned at a later one, so it can be
//! stale.

pub(super) mod fuzz;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{Config, Mode, TxId, Vote, coordinator, participant};
use quorate::durable::RecoverError;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::commit::{
    Action, Answer, Call, CallFailure, CallLimits, CallSuccess, Catalog, Dispatcher, Error, Event as Report,
    Host, Notice, Owner, Receipt, Request, Roster, Slot, Timer,
};
use quorate::internal::hidden;
use quorate::ledger::Output;
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::Coordinator;
use crate::support::staged::{Act, Staged};
use crate::support::waivers;
use quorate_check::check::{Protocol, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, TimerOf, Waiver, ensure};
use quorate_check::world::{Limits, World};

const ME: NodeId = NodeId(0);
const STORE: u64 = 7;
const RUN: RequestId = RequestId(1);

/// No branch of the transaction is committed while another one is aborted.
const ATOMIC: &str = "no resource aborts what another commits";
/// The outcome that the caller is told matches what the databases do.
const TRUE_ANSWER: &str = "a caller is told the true outcome";
/// Read-your-writes: the caller is told of a commit only after each database has applied it or has failed to.
const OWN_WRITES: &str = "a caller is answered after its resources have finished, or have failed to";
/// Calls for one branch never overlap, and a branch is prepared at most once, even across crashes.
const ONE_CALL: &str = "a branch has one call at a time, and one prepare";
/// The participant is not told `Done` for a committed transaction while its branch is still prepared.
const CONFIRMED: &str = "a commit is confirmed only after it is carried out";
/// The scan for orphaned branches never mistakes a branch of a committed transaction for an orphan.
const ORPHANS: &str = "the scan reports no branch that has committed";
/// The commit call gets the receipt that the resource returned from its prepare, even across crashes.
const RECEIPT: &str = "a commit gets the receipt of its prepare";

#[cfg_attr(fuzzing, inline)]
pub(super) fn add_worlds(protocol: Protocol) -> Protocol {
    protocol
        .world(
            "resources",
            "two local resources whose calls fail or take long, and a waiting caller",
            |level| {
                let spec = ResourcesSpec {
                    resources: 2,
                    failures: by_level(level, 1, 2, 2),
                    ticks: 1,
                    has_scans: false,
                };
                (spec, Limits::faults(0, by_level(level, 1, 1, 2), 0))
            },
        )
        .world("scan", "the scan for prepared branches, beside a commit and a late prepare", |level| {
            let spec =
                ResourcesSpec { resources: 1, failures: 1, ticks: by_level(level, 1, 2, 3), has_scans: true };
            (spec, Limits::faults(0, by_level(level, 1, 2, 2), 0))
        })
}

/// A world with a single transaction that spans all resources.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ResourcesSpec {
    resources: u8,
    /// The most calls that fail.
    failures: u8,
    /// The most dispatcher ticks, not counting the one that follows each start.
    ticks: u8,
    /// Whether scans make progress. If not, listings never return and late prepares never take effect.
    has_scans: bool,
}

type Node = Host<(), Coordinator>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Step {
    Run(coordinator::Request<()>),
    /// The oldest request of the dispatcher reaches the host.
    Submit(Slot, participant::Request),
    /// The running call returns with this vote, or fails without an effect.
    Return(Slot, Option<Vote>),
    LatePrepare(Slot),
    ReadList(Slot),
    ReturnList(Slot),
    Tick,
    /// As `Submit`, for a yes vote with a receipt.
    Prepared(Receipt),
}

impl Act<Node> for Step {
    fn into_request(self) -> Option<Request<()>> {
        match self {
            Self::Run(request) => Some(Request::Coordinator(request)),
            Self::Submit(slot, request) => Some(Request::Participant(slot, request)),
            Self::Prepared(receipt) => Some(Request::Prepared(receipt)),
            _ => None,
        }
    }
}

waivers::without_symmetry!(Step);

/// The state of the transaction's branch in a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Branch {
    #[default]
    Absent,
    Prepared,
    Committed,
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Listing {
    Asked,
    Read { has_branch: bool },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Database {
    branch: Branch,
    call: Option<Call<()>>,
    was_asked_to_prepare: bool,
    /// Whether a prepare that nobody waits for any more may still take effect.
    has_late_prepare: bool,
    has_failed_to_end: bool,
    listing: Option<Listing>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct History {
    /// `None` while the node is down.
    dispatcher: Option<Dispatcher<()>>,
    submitted: VecDeque<Step>,
    databases: BTreeMap<Slot, Database>,
    /// Whether the first tick after a start has arrived. Further ticks must wait for it, because in the real
    /// node they cannot overtake the notices of the start.
    has_started: bool,
    has_run: bool,
    tx: Option<TxId>,
    /// Whether the caller was told of a commit, or of an abort.
    told_commit: Option<bool>,
    has_aborted_an_orphan: bool,
    failures: u8,
    ticks: u8,
}

waivers::without_symmetry!(History);

const fn owner(slot: Slot) -> Owner {
    Owner { store: STORE, slot, is_shared: false }
}

/// Only resources in odd slots return a receipt, so that both cases are covered.
fn receipt_of(slot: Slot) -> Option<String> {
    (slot.0 % 2 == 1).then(|| slot.0.to_string())
}

impl ResourcesSpec {
    fn slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (1..=self.resources).map(Slot)
    }

    fn branches(&self) -> Vec<(NodeId, ())> {
        self.slots().map(|slot| (slot.node(), ())).collect()
    }

    fn dispatcher(&self, host: &Node) -> Dispatcher<()> {
        let resources = self.slots().map(|slot| (slot.0.to_string(), owner(slot)));
        let roster =
            Roster { nodes: BTreeMap::new(), mode: Mode::PresumedAbort, has_parallel_prepares: true };
        // Time does not advance in this model. With these limits, every tick starts a scan and no caller
        // times out.
        let limits = CallLimits { max_calls: 1, scan_interval: Duration::ZERO, vote_timeout: Duration::MAX };
        Dispatcher::new(host, resources, Arc::new(roster), limits)
    }
}

impl History {
    fn database(&mut self, slot: Slot) -> &mut Database {
        self.databases.entry(slot).or_default()
    }

    fn has(&self, branch: Branch) -> bool {
        self.databases.values().any(|database| database.branch == branch)
    }

    /// Steps the dispatcher, and carries out its actions as the driver does.
    fn dispatch(
        &mut self,
        step: impl FnOnce(&mut Dispatcher<()>, &mut Vec<Action<()>>),
    ) -> Result<(), &'static str> {
        let mut actions = Vec::new();
        if let Some(dispatcher) = &mut self.dispatcher {
            step(dispatcher, &mut actions);
        }
        actions.into_iter().try_for_each(|action| self.carry_out(action))
    }

    fn carry_out(&mut self, action: Action<()>) -> Result<(), &'static str> {
        match action {
            Action::Submit(slot, request) => {
                let is_done = matches!(request, participant::Request::Done { .. });
                let is_open = self.database(slot).branch == Branch::Prepared;
                ensure(!(is_done && is_open && self.has(Branch::Committed)), CONFIRMED)?;
                self.submitted.push_back(Step::Submit(slot, request));
            }
            Action::Request(Request::Prepared(receipt)) => self.submitted.push_back(Step::Prepared(receipt)),
            Action::Call { owner, tx, call, receipt } => {
                ensure(!matches!(call, Call::Commit(_)) || receipt == receipt_of(owner.slot), RECEIPT)?;
                self.tx = Some(tx);
                let database = self.database(owner.slot);
                let is_prepare = matches!(call, Call::Prepare(_));
                ensure(database.call.is_none() && !(is_prepare && database.was_asked_to_prepare), ONE_CALL)?;
                database.was_asked_to_prepare |= is_prepare;
                database.call = Some(call);
            }
            Action::List(owner) => self.database(owner.slot).listing = Some(Listing::Asked),
            Action::Report(Report::OrphanAborted { .. }) => {
                ensure(!self.has(Branch::Committed), ORPHANS)?;
                self.has_aborted_an_orphan = true;
            }
            Action::Reported(step) => self.dispatch(|dispatcher, out| dispatcher.reported(step, out))?,
            Action::Answer(_, result) => {
                let is_finished = |database: &Database| {
                    database.has_failed_to_end || database.branch != Branch::Prepared || result.is_err()
                };
                ensure(self.databases.values().all(is_finished), OWN_WRITES)?;
                self.told_commit = match result {
                    Ok(Answer::Committed(_)) => Some(true),
                    Err(Error::Aborted { .. }) => Some(false),
                    _ => None,
                };
            }
            // No resource is served, and none has a limit. So the dispatcher has no other requests.
            Action::Request(_) | Action::Report(_) | Action::Drained => {}
        }
        Ok(())
    }

    fn take(&mut self, spec: &ResourcesSpec, step: &Step) -> Result<(), &'static str> {
        match *step {
            Step::Run(_) => {
                self.has_run = true;
                self.dispatch(|dispatcher, _| drop(dispatcher.begin(RUN, spec.branches(), Time::ZERO)))?;
            }
            Step::Submit(..) | Step::Prepared(_) => drop(self.submitted.pop_front()),
            Step::Return(slot, vote) => self.return_call(slot, vote)?,
            Step::LatePrepare(slot) => {
                let database = self.database(slot);
                database.has_late_prepare = false;
                database.branch = Branch::Prepared;
            }
            Step::ReadList(slot) => {
                let database = self.database(slot);
                database.listing = Some(Listing::Read { has_branch: database.branch == Branch::Prepared });
            }
            Step::ReturnList(slot) => {
                let has_branch =
                    self.database(slot).listing.take() == Some(Listing::Read { has_branch: true });
                let listed = self.tx.filter(|_| has_branch).map(|tx| owner(slot).branch(tx));
                let ids = listed.iter().map(ToString::to_string).collect();
                self.dispatch(|dispatcher, out| dispatcher.listed(slot, Ok(ids), Time::ZERO, out))?;
            }
            Step::Tick => {
                self.ticks += 1;
                self.dispatch(|dispatcher, out| dispatcher.on_notice(Notice::Tick, Time::ZERO, out))?;
            }
        }
        Ok(())
    }

    fn return_call(&mut self, slot: Slot, vote: Option<Vote>) -> Result<(), &'static str> {
        self.failures += u8::from(vote.is_none());
        let (Some(tx), Some(call)) = (self.tx, self.database(slot).call.take()) else { return Ok(()) };
        let database = self.database(slot);
        match (&call, vote) {
            (Call::Prepare(_), None) => database.has_late_prepare = true,
            (_, None) => database.has_failed_to_end = true,
            (Call::Prepare(_), Some(Vote::Yes)) => database.branch = Branch::Prepared,
            (Call::Commit(_), _) => {
                ensure(matches!(database.branch, Branch::Prepared | Branch::Committed), ATOMIC)?;
                database.branch = Branch::Committed;
            }
            _ => {
                ensure(database.branch != Branch::Committed, ATOMIC)?;
                database.branch = Branch::Aborted;
            }
        }
        let success = vote.map(|vote| CallSuccess { vote, receipt: receipt_of(slot) });
        let result = success.ok_or_else(|| CallFailure(Arc::new(std::fmt::Error)));
        self.dispatch(|dispatcher, out| dispatcher.returned(slot, tx, call, result, out))
    }

    fn crash(&mut self) {
        self.dispatcher = None;
        self.has_started = false;
        self.submitted.clear();
        for database in self.databases.values_mut() {
            database.has_late_prepare |= matches!(database.call.take(), Some(Call::Prepare(_)));
            database.listing = None;
        }
    }
}

impl Spec for ResourcesSpec {
    type Machine = Staged<Node, Step>;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Self::Machine, RecoverError> {
        let config = Config::new(ClusterId(1), self.slots().map(Slot::node).chain([ME]));
        Host::recover(ME, &Arc::new(config), Catalog::load(disk, STORE)?, self.slots(), disk).map(Staged::new)
    }

    /// Checks only that recovery succeeds. The worlds of the plain coordinator and participant check what is
    /// recovered.
    fn check_durable_state(&self, _: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        self.recover(ME, disk, 0).map(drop).map_err(|_| "what is durable does not recover")
    }

    fn requests(&self, world: &World<Self>, _: NodeId, steps: &mut Vec<Step>) {
        let history = world.history();
        if let Some(mut dispatcher) = history.dispatcher.clone().filter(|_| !history.has_run)
            && let Some(Request::Coordinator(request)) = dispatcher.begin(RUN, self.branches(), Time::ZERO)
        {
            steps.push(Step::Run(request));
        }
        steps.extend(history.submitted.front().cloned());
        steps.extend(
            (history.ticks < self.ticks && history.has_started && history.has_run).then_some(Step::Tick),
        );
        for (&slot, database) in &history.databases {
            if let Some(call) = &database.call {
                steps.push(Step::Return(slot, Some(Vote::Yes)));
                steps.extend(matches!(call, Call::Prepare(_)).then_some(Step::Return(slot, Some(Vote::No))));
                steps.extend((history.failures < self.failures).then_some(Step::Return(slot, None)));
            }
            if self.has_scans {
                steps.extend(database.has_late_prepare.then_some(Step::LatePrepare(slot)));
                steps.extend(database.listing.map(|listing| match listing {
                    Listing::Asked => Step::ReadList(slot),
                    Listing::Read { .. } => Step::ReturnList(slot),
                }));
            }
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        match seen.event {
            Event::Started => {
                history.dispatcher = Some(self.dispatcher(&seen.before.0));
                // No transaction begins before the first scan. The databases are still empty, so it ends at once.
                let is_empty = !history.has_run;
                for slot in self.slots().filter(|_| is_empty) {
                    history.dispatch(|dispatcher, out| {
                        dispatcher.listed(slot, Ok(Vec::new()), Time::ZERO, out);
                    })?;
                }
            }
            Event::Requested(step) => history.take(self, step)?,
            _ => {}
        }
        for output in seen.outputs {
            if let Output::Notify(notice) = output {
                history.has_started |= *notice == Notice::Tick;
                history.dispatch(|dispatcher, out| dispatcher.on_notice(notice.clone(), Time::ZERO, out))?;
            }
        }
        if matches!(seen.event, Event::Crashed) {
            history.crash();
        }
        ensure(!(history.has(Branch::Committed) && history.has(Branch::Aborted)), ATOMIC)?;
        let contradiction =
            history.told_commit.map(|commit| if commit { Branch::Aborted } else { Branch::Committed });
        ensure(!contradiction.is_some_and(|branch| history.has(branch)), TRUE_ANSWER)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = Vec::from(
            [ATOMIC, TRUE_ANSWER, OWN_WRITES, ONE_CALL, CONFIRMED, RECEIPT].map(Property::observed),
        );
        properties.extend([
            Property::sometimes("a caller is told of a commit", |world: &World<Self>| {
                world.history().told_commit == Some(true)
            }),
            Property::sometimes("a caller is told of an abort", |world: &World<Self>| {
                world.history().told_commit == Some(false)
            }),
        ]);
        if self.has_scans {
            properties.push(Property::observed(ORPHANS));
            properties.push(Property::sometimes("the scan aborts a late prepare", |world: &World<Self>| {
                world.history().has_aborted_an_orphan && world.history().has(Branch::Aborted)
            }));
        }
        properties
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    /// Only the vote timeout may fire. Local messages are never lost, so nothing needs retransmitting, and
    /// ticks are modelled as `Step::Tick` so that their number can be bounded.
    fn can_expire(&self, _: NodeId, timer: &TimerOf<Self>) -> bool {
        *timer == Timer::Main(hidden::coordinator::Timer::Votes)
    }
}
