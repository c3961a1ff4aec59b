//! An engine with its disk and its timer. Unlike a `testing::Node`, it recovers only at a restart, so long runs are cheap.

use std::time::Duration;

use quorate::durable::{Record, Recover};
use quorate::id::NodeId;
use quorate::machine::{Context, Effect, EffectOf, Input, Machine, RecordOf};
use quorate::saga::workflow::{Command, Config, Engine, Entry, Member, Notice, Request, WallTime};
use quorate::testing::DiskOf;
use quorate::time::Time;

pub const SECOND: Duration = Duration::from_secs(1);

pub struct Fixture {
    pub engine: Engine,
    host: Host,
}

#[derive(Default)]
struct Host {
    now: WallTime,
    timer: Option<WallTime>,
    disk: DiskOf<Engine>,
    /// The records of the last step, which are not on the disk yet.
    records: Vec<RecordOf<Engine>>,
    notices: Vec<Notice>,
}

impl Fixture {
    pub fn new(config: &Config) -> Self {
        Self { engine: Engine::new(member(config)).unwrap(), host: Host::default() }
    }

    pub fn send(&mut self, now: WallTime, command: Command) -> Vec<Notice> {
        self.host.write();
        self.host.now = now;
        self.engine.step(Input::Request(Request { now, command }), &mut self.host);
        std::mem::take(&mut self.host.notices)
    }

    /// Expires the timer if it is due, and returns whether the engine then asks for the time.
    pub fn wants_time(&mut self, now: WallTime) -> bool {
        self.host.now = now;
        if self.host.timer.take_if(|at| *at <= now).is_some() {
            self.engine.step(Input::Timer(()), &mut self.host);
        }
        self.host.notices.pop() == Some(Notice::TimeWanted)
    }

    /// The number of the last step's records from its block on. No notice depends on them.
    pub fn records_of_move(&self) -> usize {
        let is_block = |record: &RecordOf<Engine>| matches!(record, Record::Append { entries, .. } if matches!(entries[0], Entry::Block(_)));
        self.host.records.iter().skip_while(|record| !is_block(record)).count()
    }

    pub fn restart(&mut self, config: &Config, lost_records: usize) {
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
