//! The order and the deadlines of polls.

use std::time::Duration;

use quorate::durable::{Image, Record, Recover};
use quorate::id::{CellId, LogId, NodeId, RequestId};
use quorate::machine::{Context, Effect, Input, InputOf, Machine, Never, Release};
use quorate::node::{StoreJob, TypedAction, TypedNode, WireAction};
use quorate::replicated::{Replica, Request};
use quorate::testing::conformance::{self, Observation, Probe};
use quorate::time::{Delay, Time};

use crate::fixture::{Carrier, Host, Net, ONE, TWO, send};
use crate::lines::{Lines, member};

fn started(me: NodeId) -> TypedNode<Probe> {
    let mut node = TypedNode::new(me, Probe::recover((), &Image::default(), 0).unwrap(), 7);
    assert_eq!(node.deadline(), Some(Time::ZERO));
    assert!(matches!(node.poll(Time::ZERO), Some(TypedAction::Notify(Observation::Started(..)))));
    assert!(node.poll(Time::ZERO).is_none());
    node
}

const fn put() -> quorate::machine::EffectOf<Probe> {
    Effect::Persist(Record::Put { cell: CellId(0), value: 1 })
}

#[test]
fn a_wire_node_conforms_on_datagrams_and_streams() {
    for carrier in [Carrier::Datagrams, Carrier::FaultyDatagrams, Carrier::Streams] {
        assert_eq!(conformance::check(|| Net::<Probe>::new(carrier)), Ok(()));
    }
}

#[test]
fn a_loop_that_waits_for_its_disk_conforms() {
    let verdict = conformance::check(|| {
        let mut net = Net::<Probe>::new(Carrier::FaultyDatagrams);
        net.waits_for_disk = true;
        net
    });
    assert_eq!(verdict, Ok(()));
}

#[test]
fn a_fixed_seed_does_not_conform_although_the_clock_runs_on() {
    let verdict = conformance::check(|| {
        let mut net = Net::<Probe>::new(Carrier::Datagrams);
        net.has_fixed_seed = true;
        net
    });
    assert_eq!(verdict.unwrap_err().rule, "each node and each start draws other random numbers");
}

#[test]
fn the_deadline_is_due_while_an_action_is_ready() {
    let mut node = started(ONE);
    let mark = Effect::Notify { notice: Observation::Mark(1), release: Release::AfterPersist };
    let timer = Effect::SetTimer { timer: 0, after: Delay::exactly(Duration::from_nanos(9)) };
    node.request(vec![put(), mark, timer], Time::ZERO);
    assert_eq!(node.deadline(), Some(Time::ZERO), "a batch can begin");
    let Some(TypedAction::Store(job)) = node.poll(Time::ZERO) else { panic!("no batch") };
    assert_eq!(node.deadline(), Some(Time(9)), "the node waits for the disk");
    node.done(job.run(&mut Image::default()).unwrap(), Time::ZERO);
    assert_eq!(node.deadline(), Some(Time::ZERO), "a notice is ready");
    assert!(matches!(node.poll(Time::ZERO), Some(TypedAction::Notify(Observation::Mark(1)))));
    assert_eq!(node.deadline(), Some(Time(9)));
}

#[test]
fn two_nodes_with_one_seed_draw_other_jitter() {
    let [one, two] = [ONE, TWO].map(|me| {
        let mut node = started(me);
        let after = Delay::between(Duration::ZERO, Duration::from_secs(1));
        node.request(vec![Effect::SetTimer { timer: 0, after }], Time::ZERO);
        node.deadline()
    });
    assert_ne!(one, two);
}

#[test]
fn a_message_from_the_network_is_never_a_loopback() {
    let mut node = started(ONE);
    assert!(!node.receive(ONE, None, 4, Time::ZERO));
    assert!(node.poll(Time::ZERO).is_none());
    assert!(node.receive(TWO, None, 4, Time::ZERO));
}

#[test]
fn long_work_pauses_so_that_the_loop_can_receive() {
    let mut node = started(ONE).with_batch_records(1);
    node.request(vec![put(), put()], Time::ZERO);
    for _ in 0..2 {
        let Some(TypedAction::Store(job)) = node.poll(Time::ZERO) else { panic!("no batch") };
        node.done(job.run(&mut Image::default()).unwrap(), Time::ZERO);
        assert!(node.poll(Time::ZERO).is_none());
    }
    node.request((0..100).flat_map(|message| send(ONE, message)).collect(), Time::ZERO);
    let mut rounds = Vec::new();
    while node.deadline().is_some() {
        rounds.push(std::iter::from_fn(|| node.poll(Time::ZERO)).count());
    }
    assert!(rounds.len() > 5 && rounds.iter().sum::<usize>() == 100, "{rounds:?}");
}

/// The clock stands still in a round, as in the loop of the manual. So no time slice ends the work.
#[test]
fn a_round_applies_only_a_few_steps_of_a_backlog() {
    const WRITES: usize = 2000;

    let mut net = Net::<Replica<Lines>>::new(Carrier::Datagrams);
    net.boot(ONE, member(ONE, |config| config.raft.voters = vec![ONE]));
    net.until(Duration::from_secs(2), |_| None::<()>);
    let now = net.now;
    let Host { node, image, .. } = net.host(ONE);
    for id in (0..).map(RequestId).take(WRITES) {
        node.request(Request::Write { id, command: String::new(), number: None }, now);
    }
    let calls_per_step = node.machine().config().max_calls_per_step;
    let mut applied = 0;
    while node.deadline().is_some_and(|deadline| deadline <= now) {
        while let Some(action) = node.poll(now) {
            if let WireAction::Store(job) = action {
                node.done(job.run(image).unwrap(), now);
            }
        }
        let calls = node.machine().state().0.len() - applied;
        assert!(calls <= 2 * calls_per_step, "one round has applied {calls} commands");
        applied += calls;
    }
    assert_eq!(applied, WRITES);
}

/// Requests 40 loads and then a write. Unlike `Probe`, it emits no notice for a load, which would hold the write
/// back by itself.
struct QuietLoader;

impl Machine for QuietLoader {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = Never;
    type Cell = u64;
    type Entry = u64;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if matches!(input, Input::Start) {
            (0..40).for_each(|_| cx.load(LogId(0), 1, 1));
            cx.persist(Record::Put { cell: CellId(0), value: 1 });
        }
    }
}

#[test]
fn a_load_precedes_the_batch_of_later_records() {
    let mut node = TypedNode::new(ONE, QuietLoader, 7);
    let mut is_load = Vec::new();
    while node.deadline().is_some() {
        if let Some(TypedAction::Store(job)) = node.poll(Time::ZERO) {
            is_load.push(matches!(job, StoreJob::Load(_)));
            node.done(job.run(&mut Image::default()).unwrap(), Time::ZERO);
        }
    }
    assert_eq!(is_load, [[true; 40].as_slice(), &[false]].concat());
}

#[test]
fn an_immediate_notice_precedes_the_batch_of_later_records() {
    let mut node = started(ONE);
    // The loopbacks use up the work of a round, so the notice is left for a later round.
    let loopbacks = (0..40).flat_map(|message| send(ONE, message));
    let mark = Effect::Notify { notice: Observation::Mark(1), release: Release::Immediate };
    node.request(loopbacks.chain([mark, put()]).collect(), Time::ZERO);
    let mut is_notified = false;
    while node.deadline().is_some() {
        match node.poll(Time::ZERO) {
            Some(TypedAction::Notify(Observation::Mark(1))) => is_notified = true,
            Some(TypedAction::Store(_)) => return assert!(is_notified, "a crash could lose the notice"),
            _ => {}
        }
    }
    panic!("nothing was written");
}
