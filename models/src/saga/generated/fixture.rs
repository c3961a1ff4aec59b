//! An engine with its disk and its timer. Unlike a `testing::Node`, it recovers only at a restart, so long runs are cheap.

use std::time::Duration;

use quorate::durable::{Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::saga::hold_all;
use quorate::machine::{Context, Effect, EffectOf, Input, Machine, RecordOf};
use quorate::saga::Version;
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Entry, Member, Notice, Plan, Request, WallTime,
};
use quorate::testing::DiskOf;
use quorate::time::Time;

use crate::generated::dice::Dice;
use crate::generated::inputs::record;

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

#[derive(Clone, Default)]
struct Host {
    now: WallTime,
    timer: Option<WallTime>,
    disk: DiskOf<Engine>,
    /// The records of the last step, which are not on the disk yet.
    records: Vec<RecordOf<Engine>>,
    notices: Vec<Notice>,
}

impl Fixture {
    pub(super) fn new(config: &Config) -> Self {
        Self { engine: Engine::new(member(config)).unwrap(), host: Host::default() }
    }

    /// The engine of a new cluster that is recovered from `backup`. Gives `config` a new id and nonce.
    pub(super) fn recovered(Backup { owner, mut disk }: Backup, config: &mut Config) -> Self {
        config.cluster.0 += 1;
        config.nonce += 1;
        hold_all(owner, &mut disk, config.cluster).unwrap();
        Self {
            engine: Engine::recover(member(config), &disk, 0).unwrap(),
            host: Host { disk, ..Host::default() },
        }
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
        self.host.now = now;
        self.engine.step(Input::Request(Request { now, command }), &mut self.host);
        std::mem::take(&mut self.host.notices)
    }

    /// Expires the timer if it is due, and returns whether the engine then asks for the time.
    pub(super) fn wants_time(&mut self, now: WallTime) -> bool {
        self.host.now = now;
        if self.host.timer.take_if(|at| *at <= now).is_some() {
            self.engine.step(Input::Timer(()), &mut self.host);
        }
        self.host.notices.pop() == Some(Notice::TimeWanted)
    }

    /// The wall clock jumps. The timer does not depend on it.
    pub(super) fn set_clock(&mut self, now: WallTime) {
        let before = std::mem::replace(&mut self.host.now, now);
        self.host.timer = self.host.timer.map(|at| WallTime(now.0 + at.0.saturating_sub(before.0)));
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
        self.engine.step(Input::Start, &mut self.host);
        assert_eq!(self.host.notices.pop(), Some(Notice::TimeWanted));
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
    Member { me: NodeId(1), config: config.clone().into() }
}

impl Host {
    fn write(&mut self) {
        for record in self.records.drain(..) {
            self.disk.apply(record).unwrap();
        }
    }
}

impl Context<Engine> for Host {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }

    fn emit(&mut self, effect: EffectOf<Engine>) {
        match effect {
            Effect::Persist(record) => self.records.push(record),
            Effect::Notify { notice, .. } => self.notices.push(notice),
            Effect::SetTimer { after, .. } => self.timer = Some(self.now.after(after.at(0))),
            Effect::CancelTimer(()) => self.timer = None,
            other => panic!("an engine has emitted {other:?}"),
        }
    }
}
