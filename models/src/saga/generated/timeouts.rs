//! Calls that get no answer, and callers that wait for their saga, under a disk that stalls and a wall clock that
//! jumps. The reference knows only when the application has received each notice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::saga::workflow::{
    Call, Command, Engine, Member, Notice, Plan, PlanStep, Refusal, Request, Returned, Status, WallTime, Work,
};
use quorate::saga::{Kind, SagaId, Version};
use quorate::testing::{Cluster, Node};
use quorate::time::{Delay, Time};

use super::fixture::{SECOND, START, config_of};
use super::group::{Group, PLANS, SINGLE, engine_config};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

pub(super) const GENERATOR: Generator = Generator {
    claim: "a call fails exactly when it has had its timeout, and each wait gets one true reply",
    must_reach: &[TIMED_OUT, STALLED, DISPLACED],
    run,
};

pub(super) const ON_RAFT: Generator = Generator {
    claim: "a leader whose calls time out yields, and interrupts none",
    must_reach: &[],
    run: hang,
};

const TIMED_OUT: &str = "a call times out";
const STALLED: &str = "a call waits for the disk for longer than its timeout";
const DISPLACED: &str = "a wait is displaced";

const ME: NodeId = NodeId(1);
/// Time passes in steps of this length, and the application handles its notices after each.
const STEP: Duration = Duration::from_millis(50);

struct World {
    cluster: Cluster<Engine>,
    timeout: Duration,
    wall_clock: WallTime,
    was_set_back: bool,
    /// The calls that need an answer, each with the time at which it arrived or began.
    calls: BTreeMap<SagaId, (Call, Time)>,
    /// Since when the disk has stalled, or has worked.
    disk_since: Time,
    /// The key that each waiting request names.
    waits: BTreeMap<RequestId, String>,
    settled: BTreeSet<String>,
    last_id: u64,
    reached: BTreeSet<&'static str>,
}

fn plan(name: &str, timeout: Duration, max_attempts: u16) -> Plan {
    let mut step = PlanStep::new("step", Kind::Pivot, Work::Call, Vec::new());
    step.policy.timeout = Delay::exactly(timeout);
    step.policy.backoff = Duration::ZERO;
    step.policy.max_attempts = max_attempts;
    Plan::new(name, Version(1), None, vec![step]).unwrap()
}

fn run(run: &mut Run) {
    let random = &mut run.dice();
    let timeout = SECOND * random.pick(&[1, 2, 3]);
    let mut config = config_of(vec![plan("order", timeout, random.pick(&[1, 2, 3]))]);
    config.max_calls = random.pick(&[1, 3, 99]);
    let mut node = Node::new(ME, Member { me: ME, config: config.into() }).with_check(Engine::check);
    node.recovers_each_prefix = false;
    let mut world = World {
        cluster: Cluster::new(0),
        timeout,
        wall_clock: START,
        was_set_back: false,
        calls: BTreeMap::new(),
        disk_since: Time::ZERO,
        waits: BTreeMap::new(),
        settled: BTreeSet::new(),
        last_id: 0,
        reached: BTreeSet::new(),
    };
    world.cluster.add_node(node);
    world.judge();
    for _ in 0..40 {
        run.count_events(1);
        world.next_move(random);
        world.judge();
    }
    world.set_disk(true);
    // The engine ignores a step back of the wall clock of up to a minute, which delays a retry by as much.
    let patience = if world.was_set_back { 62 * SECOND } else { Duration::ZERO };
    let end = world.cluster.now.after(patience);
    while world.cluster.machine(ME).running_calls() > 0
        || (!world.waits.is_empty() && world.cluster.now < end)
    {
        world.pass(timeout);
    }
    assert_eq!(world.waits, BTreeMap::new(), "each saga settles without any answer");
    world.reached.iter().for_each(|state| run.reach(state));
}

impl World {
    fn next_move(&mut self, random: &mut Dice) {
        let key = random.index(8).to_string();
        let call = random.try_pick(&Vec::from_iter(self.calls.keys().copied()));
        let now = self.cluster.now;
        match (random.index(20), call) {
            (0..4, _) => {
                let id = self.register(&key);
                let (name, input) = ("order".into(), [].into());
                self.send(Command::Run {
                    id,
                    key: key.into(),
                    name,
                    version: Version(1),
                    input,
                    items: Vec::new(),
                });
            }
            (4, _) => {
                for _ in 0..random.pick(&[1, 1, 65]) {
                    let id = self.register(&key);
                    self.send(Command::Wait { id, key: key.as_str().into() });
                }
            }
            (5, Some(saga)) => {
                let (call, _) = self.calls.remove(&saga).unwrap();
                self.send(
                    call.answer(random.pick(&[Returned::Done([].into()), Returned::Failed("".into())])),
                );
            }
            // Behind a stalled disk, the engine may have failed the call already.
            (6, Some(saga)) if self.cluster.node(ME).disk_works => {
                let (Call { step, number, .. }, _) = self.calls[&saga];
                self.calls.entry(saga).and_modify(|(_, since)| *since = now);
                self.send(Command::Begun { saga, step, number });
            }
            (7..10, _) => self.set_disk(!self.cluster.node(ME).disk_works),
            (10, _) => {
                let wall_clock = START.after(3600 * SECOND * random.roll(0..=9));
                self.was_set_back |= wall_clock < self.wall_clock;
                self.wall_clock = wall_clock;
            }
            (11, _) if self.cluster.node(ME).disk_works => {
                self.cluster.restart(ME);
                self.calls.clear();
                self.waits.clear();
            }
            _ => self.pass(random.pick(&[STEP, 4 * STEP, self.timeout - STEP, self.timeout + SECOND])),
        }
    }

    fn register(&mut self, key: &str) -> RequestId {
        self.last_id += 1;
        self.waits.insert(RequestId(self.last_id), key.to_owned());
        RequestId(self.last_id)
    }

    fn send(&mut self, command: Command) {
        record(&command);
        self.cluster.request(ME, Request { now: self.wall_clock, command });
    }

    fn set_disk(&mut self, works: bool) {
        let has_stalled = self.cluster.now.since(self.disk_since) > self.timeout;
        let was_idle = self.calls.is_empty() && !self.cluster.node(ME).disk_works;
        self.cluster.node_mut(ME).disk_works = works;
        self.disk_since = self.cluster.now;
        self.cluster.carry_out(ME);
        self.judge();
        self.reached.extend((has_stalled && was_idle && !self.calls.is_empty()).then_some(STALLED));
    }

    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.cluster.advance(STEP);
            self.wall_clock = self.wall_clock.after(STEP);
            self.judge();
        }
    }

    fn judge(&mut self) {
        let now = self.cluster.now;
        let mut notices = self.cluster.take_notices(ME);
        while !notices.is_empty() {
            notices.into_iter().for_each(|notice| self.on_notice(notice));
            notices = self.cluster.take_notices(ME);
        }
        if self.cluster.node(ME).disk_works {
            for (call, since) in self.calls.values() {
                let waited = now.since(self.disk_since.max(*since));
                assert!(waited <= self.timeout + 2 * STEP, "{call:?} has outlasted its timeout");
            }
            assert!(self.waits.values().all(|key| !self.settled.contains(key)), "{:?} wait", self.waits);
        }
    }

    fn on_notice(&mut self, notice: Notice) {
        let now = self.cluster.now;
        match notice {
            Notice::TimeWanted => self.send(Command::Tick),
            Notice::Call(call) => {
                let earlier = self.calls.insert(call.saga.id, (call, now));
                assert_eq!(earlier, None, "a call must be abandoned before the next one");
            }
            Notice::Abandon { call, has_timed_out } => {
                // Our answer may have crossed this notice, while the notice waited for the disk.
                let Some((open, since)) = self.calls.remove(&call.saga.id) else { return };
                assert_eq!(
                    (call.number, call.call_key(), has_timed_out),
                    (open.number, open.call_key(), true)
                );
                assert!(now.since(since) >= self.timeout, "{call:?} has had only {:?}", now.since(since));
                self.reached.insert(TIMED_OUT);
            }
            Notice::Settled(saga) => _ = self.settled.insert(saga.key.to_string()),
            Notice::Accepted { id, saga } => {
                assert_eq!(self.waits.remove(&id).as_deref(), Some(&*saga.key), "a wait has one reply");
                assert!(
                    matches!(saga.status(true), Status::Completed | Status::Stuck),
                    "{saga:?} has not settled"
                );
            }
            Notice::Refused { id, reason } => {
                let key = self.waits.remove(&id).expect("a wait has one reply");
                if reason == Refusal::TooManyWaits {
                    let later = self.waits.range(id..).filter(|(_, other)| **other == key);
                    assert!(later.count() >= 64, "only the oldest of many waits is displaced");
                    self.reached.insert(DISPLACED);
                } else {
                    assert_eq!(reason, Refusal::UnknownKey);
                }
            }
            other => panic!("{other:?} has no cause"),
        }
    }
}

/// A step with one attempt hangs at the leader, and further sagas are queued for it. So the only moment without
/// such a call is the one at which the engine fails a call.
fn hang(run: &mut Run) {
    let timeout = SECOND * run.dice().pick(&[9, 20, 40]);
    let mut group = Group::new(&|_, config| {
        let engine = engine_config(config);
        engine.plans[SINGLE] = plan(PLANS[SINGLE], timeout, 1);
        engine.max_calls = 1;
    });
    let leader = group.leader();
    for _ in 0..12 {
        group.start(SINGLE);
        group.deliver();
    }
    while group.leader() == leader {
        run.count_events(1);
        assert_eq!(group.engine().running_calls(), 1, "the leader must yield before all sagas are stuck");
        for time in [SECOND, timeout] {
            group.tick(time);
            group.wake_engine();
        }
    }
    let mut steps = group.engine().sagas().flat_map(|saga| &saga.steps);
    assert!(steps.all(|step| step.restarts == 0), "a yield must interrupt no call that runs at most once");
}
