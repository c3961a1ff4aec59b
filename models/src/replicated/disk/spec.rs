//! Hosts in a world: a script of events, the faults that may come between them, and the properties.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate::durable::RecoverError;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::Output;
use quorate::machine::{Input, Machine, Recorder};
use quorate::raft;
use quorate::replicated::backup::BackupFault;
use quorate::replicated::{
    Cause, CommandNumber, Config, Error, Halt, Member, Message, Notice, Request, Timer,
};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::database::{Database, command};
use super::healing::{COMMITS, commits_again};
use super::host::{Event, Host, INVARIANTS, JOBS, MARKER, Outage, PARTS, READER, Report, Store, WRONG_STATE};
use super::internal::replicated::disk::{Job, JobResult};
use super::judge::{Checked, DATA, Judge, ONCE, READS, RESPONSES, STARTS, ensure};
use super::promises::PROMISES;
use super::rebuilding::{RECOVERED, check_recovered, recover};
use crate::support::waivers::{self, without_symmetry};
use quorate_check::check::Bounds;
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{self, Observation, Property, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, World};

without_symmetry!(Host, Event, Report, History);

/// The value of the numbered command. Each other write has its position in the script.
const NUMBERED_VALUE: u64 = 100;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DiskSpec {
    pub(super) config: Arc<Config>,
    /// The steps in order, each with its node.
    pub(super) script: Vec<(u64, Step)>,
    /// How many of them precede the search. Their messages are delivered, but no part that is held advances.
    pub(super) prepared: usize,
    /// The events that may happen at any time of the search, and how many of them in one run.
    pub(super) faults: Vec<(u64, Event)>,
    pub(super) max_faults: u64,
    /// The timers that expire at any time, each with its node.
    pub(super) timers: Vec<(u64, Timer)>,
    /// The node that the script isolates for good.
    pub(super) dead: Option<u64>,
    pub(super) max_term: u64,
    /// Whether each change of a node's files is followed by a recovery from them.
    pub(super) checks_recovery: bool,
    pub(super) checks_progress: bool,
    pub(super) goals: Vec<Goal>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Step {
    Write,
    Open,
    /// An attempt of the first command in the latest session.
    Numbered,
    /// The second command in that session, which acknowledges the first.
    Acknowledging,
    Read,
    ReadLocal,
    Do(Event),
}

/// A situation that a world must reach, so that its properties are not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Goal {
    RetryInBatch,
    NotRetained,
    MarkerBehindData,
    LaterCopy,
    ReplacedCopy,
    CopyAtMarker,
    Behind,
    Foreign,
    ObsoleteSuffix,
    CoveredWrite,
    EndedSession,
    ReplacedSuffix,
    RefusedRetry,
    AcknowledgedRetry,
    StaleSync,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    judge: Judge,
    /// The numbers of steps of the script, and of faults.
    steps: usize,
    faults: u64,
    reached: BTreeSet<Goal>,
}

impl DiskSpec {
    pub(super) fn new(nodes: u64, prepared: &[(u64, Step)], steps: &[(u64, Step)], goals: &[Goal]) -> Self {
        let mut raft = raft::Config::new(ClusterId(1), (0..nodes).map(NodeId));
        raft.pre_vote = false;
        raft.check_quorum = false;
        raft.set_max_gathered_entries(1);
        raft.trailing_entries = 0;
        let mut config = Config::new(raft);
        config.max_version = 0;
        config.max_level = 0;
        config.request_timeout = Duration::from_secs(60);
        Self {
            config: Arc::new(config),
            script: [prepared, steps].concat(),
            prepared: prepared.len(),
            faults: Vec::new(),
            max_faults: 0,
            timers: Vec::new(),
            dead: None,
            max_term: 2,
            checks_recovery: false,
            checks_progress: false,
            goals: goals.to_vec(),
        }
    }

    pub(super) fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }

    /// The next event of the script, if it is one of `node`.
    fn scripted(&self, history: &History, node: NodeId) -> Option<Event> {
        let (_, step) = self.script.get(history.steps).filter(|(at, _)| *at == node.0)?;
        let id = RequestId(history.steps as u64);
        Some(Event::Call(match step {
            Step::Write => Request::Write { id, command: command(id.0, 0), number: None },
            Step::Open => Request::OpenSession { id },
            Step::Numbered => {
                let number = CommandNumber { session: history.judge.session?, number: 0, acknowledged: 0 };
                Request::Write { id, command: command(NUMBERED_VALUE, 0), number: Some(number) }
            }
            Step::Acknowledging => {
                let number = CommandNumber { session: history.judge.session?, number: 1, acknowledged: 1 };
                Request::Write { id, command: command(id.0, 0), number: Some(number) }
            }
            Step::Read => Request::Read { id, query: () },
            Step::ReadLocal => Request::ReadLocal { id, query: () },
            Step::Do(event) => return Some(event.clone()),
        }))
    }
}

impl Spec for DiskSpec {
    type Machine = Host;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.raft.voters.len()
    }

    /// Only the first start. A host has its own disks, and restarts by an event.
    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Host, RecoverError> {
        let mut store = Store::default();
        for record in self.config.raft_member(me).registered_records() {
            store.apply(record).map_err(RecoverError::config)?;
        }
        Host::new(Member { me, config: Arc::clone(&self.config) }, store, Database::default())
            .map(Host::deferring_catch_up)
    }

    /// A host compares its replica with its own store.
    fn check_durable_state(&self, _: &Host, disk: &ImageOf<Self>) -> Checked {
        ensure(disk.is_empty(), "a host has persisted a record outside of its own disks")
    }

    fn requests(&self, world: &World<Self>, node: NodeId, events: &mut Vec<Event>) {
        let history = world.history();
        events.extend(self.scripted(history, node));
        let Some(host) = world.node(node).map(|node| &node.machine) else { return };
        if history.steps < self.prepared {
            return;
        }
        events.extend(PARTS.into_iter().filter(|part| host.can_advance(*part)).map(Event::Advance));
        events.extend(host.stale_result().map(|_| Event::StaleResult));
        if history.faults < self.max_faults {
            let faults = self.faults.iter().filter(|(at, _)| *at == node.0);
            events.extend(faults.map(|(_, fault)| fault.clone()));
            // Only a power cut can show whether the database was written back.
            let may_lose = self.faults.contains(&(node.0, Event::Restart(Outage::PowerCut)));
            events
                .extend((may_lose && host.database.current != host.database.durable).then_some(Event::Flush));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Checked {
        if let spec::Event::Requested(event) = seen.event {
            if self.scripted(history, seen.node).as_ref() == Some(event) {
                history.steps += 1;
            } else if self.faults.contains(&(seen.node.0, event.clone())) {
                history.faults += 1;
            }
            history.judge.on_event(seen.node, event);
        }
        let reports = seen.outputs.iter().filter_map(|output| match output {
            Output::Notify(report) => Some(report),
            _ => None,
        });
        reports.clone().try_for_each(|report| history.judge.on_report(seen.node, report))?;
        history.judge.check(seen.after)?;

        let reports: Vec<_> = reports.collect();
        let reached = self.goals.iter().filter(|goal| goal.is_reached(seen, &reports, &history.judge));
        history.reached.extend(reached);
        let before = seen.before;
        let after = seen.after;
        if self.checks_recovery && (before.store != after.store || before.database != after.database) {
            check_recovery(&history.judge, after)?;
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        macro_rules! goals {
            ($($goal:ident => $name:literal,)*) => {
                |goal: &Goal| match goal {
                    $(Goal::$goal => Property::<Self>::sometimes($name, |world| {
                        world.history().reached.contains(&Goal::$goal)
                    }),)*
                }
            };
        }
        let goals = self.goals.iter().map(goals! {
            RetryInBatch => "a batch has a command and its retry",
            NotRetained => "a retry finds its response gone",
            MarkerBehindData => "a marker is saved while entries are skipped",
            LaterCopy => "a copy with later entries than its snapshot is installed",
            ReplacedCopy => "a second snapshot arrives during an installation",
            CopyAtMarker => "a copy replaces a marker at the same index",
            Behind => "a node halts behind its marker",
            Foreign => "a node refuses a foreign state",
            ObsoleteSuffix => "the data are ahead of an obsolete suffix",
            CoveredWrite => "a write times out after a snapshot has covered its entry",
            EndedSession => "a forward that has run finds its session ended",
            ReplacedSuffix => "a write is replaced before any entry takes its index",
            RefusedRetry => "the quota refuses the retry of a command that has run",
            AcknowledgedRetry => "a restored node refuses a retry that its client has given up",
            StaleSync => "the fsync of an earlier run is reported while this run waits for its own",
        });
        let always = [DATA, ONCE, RESPONSES, READS, STARTS, WRONG_STATE, READER, MARKER, JOBS, INVARIANTS];
        let observed = always.into_iter().chain(self.checks_recovery.then_some(RECOVERED));
        let restarts = self.faults.iter().any(|(_, fault)| matches!(fault, Event::Restart(_)));
        let observed = observed.chain(restarts.then_some(PROMISES));
        let progress = self.checks_progress.then(|| Property::always(COMMITS, commits_again));
        observed.map(Property::observed).chain(progress).chain(goals).collect()
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::ON_RAFT
    }

    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let delivery = offered.iter().find(|action| matches!(action, Action::Deliver(..)));
        let step = offered.iter().find(|action| matches!(action, Action::Request(..)));
        delivery.or(step.filter(|_| world.history().steps < self.prepared)).cloned()
    }

    fn can_expire(&self, id: NodeId, timer: &Timer) -> bool {
        self.timers.contains(&(id.0, *timer))
    }

    fn exceeded_bound(&self, host: &Host) -> Option<&'static str> {
        (host.replica.raft().term().0 > self.max_term).then_some("terms")
    }

    fn bounds(&self) -> Bounds {
        let calls = (self.script.len() - self.prepared) as u64;
        Bounds::from([
            ("terms", Some(self.max_term)),
            ("calls", Some(calls)),
            ("faults", Some(self.max_faults)),
        ])
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn is_without_effect(&self, receiver: &Frozen<Self>, _: NodeId, _: &Message) -> bool {
        receiver.machine.is_isolated && self.dead == Some(receiver.machine.replica.raft().id().0)
    }
}

/// Recovers from the files of `survivor`, and starts the new node.
fn check_recovery(judge: &Judge, survivor: &Host) -> Checked {
    let me = NodeId(0);
    let founder = Member { me, config: Config::new(raft::Config::new(ClusterId(2), [me])).into() };
    let founded = match (recover(survivor, founder.clone()), survivor.mistake) {
        (Ok(_), Some(Outage::Swap)) => return Err(WRONG_STATE),
        (Ok((founded, _)), _) => founded,
        // A node that has missed all entries has nothing to recover, whatever the others have.
        (Err(BackupFault::Empty), _) => {
            ensure(survivor.store.get(raft::SNAPSHOT).is_none(), RECOVERED)?;
            return check_recovered(judge, survivor, &[]);
        }
        (Err(_), mistake) => return ensure(mistake.is_some(), RECOVERED),
    };
    check_recovered(judge, survivor, &founded.data.rows)?;
    let mut host =
        Host::new(founder, founded.store, Database::with_data(founded.data)).map_err(|_| RECOVERED)?;
    host.step(Input::Start, &mut Recorder::new(Time::ZERO, &[]));
    ensure(host.halt().is_none() && host.replica.applied() == host.database.current.last().index, RECOVERED)
}

impl Goal {
    fn is_reached(self, seen: &Observation<'_, DiskSpec>, reports: &[&Report], judge: &Judge) -> bool {
        let before = seen.before;
        let after = seen.after;
        let old = before.replica.status();
        let new = after.replica.status();
        let stamped = after.database.current.last();
        let has_saved = new.snapshots_saved > old.snapshots_saved;
        let failures = |expected| {
            reports
                .iter()
                .filter(|it| matches!(it, Report::Notice(Notice::Failed { error, .. }) if *error == expected))
                .count()
        };
        match self {
            Self::CoveredWrite => new.snapshots_restored > 0 && failures(Error::Unknown(Cause::TimedOut)) > 0,
            Self::AcknowledgedRetry => new.snapshots_restored > 0 && failures(Error::Unknown(Cause::Acknowledged)) > 0,
            Self::EndedSession => failures(Error::Unknown(Cause::SessionExpired)) > 0,
            Self::ReplacedSuffix => failures(Error::NotApplied(Cause::Replaced)) > 1,
            Self::RefusedRetry => !judge.rows.is_empty() && failures(Error::Unknown(Cause::DiskFull(seen.node))) > 0,
            Self::RetryInBatch => reports.iter().any(|report| {
                let (Report::Job(Job::Apply(batch)), Some((first, retry))) = (report, judge.retry) else {
                    return false;
                };
                batch.commands.iter().any(|(index, _)| *index == first) && retry <= batch.stamp.last.index
            }),
            Self::NotRetained => reports.iter().any(|report| {
                matches!(report, Report::Notice(Notice::Applied { response, .. }) if response.0.is_none())
            }),
            Self::MarkerBehindData => has_saved && new.snapshot < stamped.index,
            Self::LaterCopy => new.applied.index < new.snapshot && new.snapshot < stamped.index && after.stores_copy(),
            Self::ReplacedCopy => {
                let is_installing = old.applied.index < old.snapshot;
                is_installing && new.snapshot > old.snapshot
            }
            Self::CopyAtMarker => old.snapshot == new.snapshot && !before.stores_copy() && after.stores_copy(),
            Self::Behind => matches!(after.halt(), Some(Halt::StateBehind(_))),
            Self::StaleSync => {
                let has_arrived = matches!(seen.event, spec::Event::Requested(Event::StaleResult));
                let is_unsynced = before.database.current != before.database.durable;
                has_arrived && before.stale_result() == Some(&JobResult::Synced) && before.waits_for_sync() && is_unsynced
            }
            Self::Foreign => after.halt() == Some(Halt::ForeignState),
            Self::ObsoleteSuffix => {
                let next = after.store.entry(raft::LOG, stamped.index.0 + 1);
                next.is_some_and(|entry| entry.term < stamped.term)
            }
        }
    }
}
