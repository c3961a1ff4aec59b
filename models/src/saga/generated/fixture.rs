//! An engine with its ledger and its disk. Unlike a `testing::Node`, it recovers only at a restart, so long runs
//! are cheap.
//!
//! The engine's monotonic clock stays at zero, so no call times out (`timeouts.rs` covers that). The due time of
//! the ledger's timer is therefore the time that remains, and we shorten it as the wall clock advances.

use std::time::Duration;

use quorate::durable::{Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::saga::hold_all;
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Input, InputOf, Machine, RecordOf};
use quorate::saga::Version;
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Entry, Member, Notice, Plan, Request, WallTime,
};
use quorate::testing::DiskOf;
use quorate::time::Time;

use crate::generated::dice::Dice;
use crate::generated::inputs::record;

const ME: NodeId = NodeId(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const START: WallTime = WallTime(1 << 60);

#[derive(Clone)]
pub(super) struct Fixture {
    pub(super) engine: Engine,
    host: Host,
}

/// The disk that survives a disaster.
#[derive(Clone)]
pub(super) struct Backup {
    owner: Member,
    disk: DiskOf<Engine>,
}

#[derive(Clone)]
struct Host {
    now: WallTime,
    ledger: LedgerOf<Engine>,
    disk: DiskOf<Engine>,
    /// The records of the last step. The ledger takes them as durable, but we apply them to `disk` only before
    /// the next step, so that a generator can still decide that the engine crashed while it wrote them.
    records: Vec<RecordOf<Engine>>,
    notices: Vec<Notice>,
}

impl Fixture {
    pub(super) fn new(config: &Config) -> Self {
        Self { engine: Engine::new(member(config)).unwrap(), host: Host::new(DiskOf::<Engine>::default()) }
    }

    /// The engine of a new cluster that is recovered from `backup`. Gives `config` a new id and nonce.
    pub(super) fn recovered(Backup { owner, mut disk }: Backup, config: &mut Config) -> Self {
        config.cluster.0 += 1;
        config.nonce += 1;
        hold_all(owner, &mut disk, config.cluster).unwrap();
        Self { engine: Engine::recover(member(config), &disk, 0).unwrap(), host: Host::new(disk) }
    }

    /// A copy of the disk, without the last `lost_records` of the last step.
    pub(super) fn backup(&self, config: &Config, lost_records: usize) -> Backup {
        let mut host = self.host.clone();
        host.records.truncate(host.records.len() - lost_records);
        host.write();
        Backup { owner: member(config), disk: host.disk }
    }

    pub(super) fn send(&mut self, now: WallTime, command: Command) -> Vec<Notice> {
        record_command(&command);
        self.host.write();
        self.host.advance(now);
        self.step(Input::Request(Request { now, command }));
        std::mem::take(&mut self.host.notices)
    }

    /// Expires the timer if it is due, and returns whether the engine then asks for the time.
    pub(super) fn wants_time(&mut self, now: WallTime) -> bool {
        self.host.advance(now);
        if self.host.ledger.expire(Time::ZERO).is_some() {
            self.step(Input::Timer(()));
        }
        self.host.notices.pop() == Some(Notice::TimeWanted)
    }

    /// The wall clock jumps. The timer does not depend on it.
    pub(super) const fn set_clock(&mut self, now: WallTime) {
        self.host.now = now;
    }

    /// The records of the last step.
    pub(super) fn records(&self) -> &[RecordOf<Engine>] {
        &self.host.records
    }

    /// Each saga has ended, and its retention has passed.
    pub(super) fn assert_idle(&mut self) {
        let Self { engine, host } = self;
        assert_eq!(engine.sagas().next(), None, "each saga must end, and be forgotten");
        assert_eq!(
            (engine.archive_bytes(), engine.running_calls()),
            (0, 0),
            "no block and no call must remain"
        );
        assert!(engine.log_entries() < 200, "the log must shrink with the sagas");
        engine.check().unwrap();
        let later = host.now.after(SECOND);
        assert!(!self.wants_time(later), "an idle engine must not ask for the time");
    }

    /// The number of the last step's records from its block on. No notice depends on them.
    pub(super) fn records_of_move(&self) -> usize {
        let is_block = |record: &RecordOf<Engine>| matches!(record, Record::Append { entries, .. } if matches!(entries[0], Entry::Block(_)));
        self.host.records.iter().skip_while(|record| !is_block(record)).count()
    }

    /// A copy that has crashed after any entry of the last step, even within a record, and has resumed.
    pub(super) fn torn(&self, config: &Config, random: &mut Dice) -> Self {
        let mut torn = self.clone();
        torn.host.records = self.host.records.iter().flat_map(Record::split).collect();
        torn.restart(config, random.index(torn.records().len() + 1));
        torn.send(self.host.now, Command::Tick);
        torn.engine.check().unwrap();
        torn
    }

    pub(super) fn restart(&mut self, config: &Config, lost_records: usize) {
        self.engine.check().unwrap();
        self.host.records.truncate(self.host.records.len() - lost_records);
        self.host.write();
        if lost_records == 0 {
            self.engine.check_durable_state(&self.host.disk).unwrap();
        }
        self.engine = Engine::recover(member(config), &self.host.disk, 0).unwrap();
        self.host.ledger = LedgerOf::<Engine>::new(ME);
        self.step(Input::Start);
        assert_eq!(self.host.notices.pop(), Some(Notice::TimeWanted));
    }

    fn step(&mut self, input: InputOf<Engine>) {
        let Host { ledger, records, notices, .. } = &mut self.host;
        self.engine.step(input, &mut ledger.context(Time::ZERO, || 0));
        if let Some(batch) = ledger.begin_batch(usize::MAX) {
            records.extend(ledger.batch().cloned());
            ledger.complete(batch);
        }
        while let Some(output) = ledger.next_output() {
            let Output::Notify(notice) = output else { panic!("an engine has emitted {output:?}") };
            notices.push(notice);
        }
    }
}

pub(super) const fn config_of(plans: Vec<Plan>) -> Config {
    Config::new(ClusterId(1), plans, 7)
}

/// Starts a saga of the first version of a plan without items.
pub(super) fn start(name: &str, key: usize) -> Command {
    let input = key.to_le_bytes().into();
    Command::start(RequestId(1), key.to_string().into(), name.into(), Version(1), input, Vec::new())
}

pub(super) fn calls_in(notices: Vec<Notice>) -> Vec<Call> {
    notices
        .into_iter()
        .filter_map(|notice| if let Notice::Call(call) = notice { Some(call) } else { None })
        .collect()
}

fn record_command(command: &Command) {
    record(command);
    match command {
        Command::Answer { returned, .. } => record(returned),
        Command::Resolve { remedy, .. } => record(remedy),
        Command::List { filter, .. } => record(filter),
        Command::Reconcile { action, .. } => record(action),
        _ => {}
    }
}

fn member(config: &Config) -> Member {
    Member { me: ME, config: config.clone().into() }
}

impl Host {
    fn new(disk: DiskOf<Engine>) -> Self {
        let ledger = LedgerOf::<Engine>::new(ME);
        Self { now: WallTime(0), ledger, disk, records: Vec::new(), notices: Vec::new() }
    }

    /// Time passes until the wall clock shows `now`.
    fn advance(&mut self, now: WallTime) {
        if let Some(due) = self.ledger.next_due() {
            let remaining = self.now.0.saturating_add(due.0).saturating_sub(now.0);
            self.ledger.timers_mut().set((), Time(remaining));
        }
        self.now = now;
    }

    fn write(&mut self) {
        for record in self.records.drain(..) {
            self.disk.apply(record).unwrap();
        }
    }
}
