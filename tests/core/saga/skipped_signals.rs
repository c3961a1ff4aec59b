//! The records of a workflow that skips an early signal, beside those of the release 0423ce6b.

use std::time::Duration;

use quorate::durable::{JOURNAL, Record};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::workflow::{
    Command, Config, Engine, Entry, Member, Plan, PlanStep, Request, Status, StepCondition, WallTime, Work,
    Workflow,
};
use quorate::saga::{Kind, SagaId, StepId, Version};
use quorate::testing::Cluster;
use quorate_core::internal::hidden::saga::Event as Progress;
use quorate_core::internal::hidden::workflow::Event;

const NODE: NodeId = NodeId(1);
const ELIGIBLE: StepId = StepId(0);
const WAIVER: StepId = StepId(1);
const RECEIPT: StepId = StepId(2);

/// A saga of three signals, each of which is the condition of the next. The second one has arrived.
fn with_early_signal() -> Cluster<Engine> {
    let step = |name, tested: Option<StepId>| {
        let work = Work::Signal(Duration::from_secs(60));
        let mut step = PlanStep::new(name, Kind::Compensatable, work, Vec::from_iter(tested));
        step.condition = tested.map(|tested| StepCondition::new(tested, vec![[1].into()]));
        step
    };
    let steps = vec![step("eligible", None), step("waiver", Some(ELIGIBLE)), step("receipt", Some(WAIVER))];
    let plan = Plan::new("claim", Version(1), None, steps).unwrap();
    let mut cluster = Cluster::new(1);
    cluster.add(NODE, Member { me: NODE, config: Config::new(ClusterId(1), vec![plan], 7).into() });
    send(
        &mut cluster,
        Command::start(RequestId(0), "a".into(), "claim".into(), Version(1), [].into(), Vec::new()),
    );
    send(&mut cluster, signal("waiver", true));
    cluster
}

fn signal(step: &str, value: bool) -> Command {
    let value = [value.into()].into();
    Command::Signal { id: RequestId(0), key: "a".into(), step: step.into(), value, unfit: Vec::new() }
}

fn send(cluster: &mut Cluster<Engine>, command: Command) {
    cluster.request(NODE, Request { now: WallTime(0), command });
}

fn saga(cluster: &Cluster<Engine>) -> &Workflow {
    cluster.machine(NODE).sagas().next().unwrap()
}

/// 0423ce6b would retain the signal after the event `Done`. It takes a copy of the saga as it is.
#[test]
fn the_skip_of_an_early_signal_is_one_copy_of_the_saga() {
    let mut cluster = with_early_signal();
    send(&mut cluster, signal("eligible", false));
    assert_eq!(saga(&cluster).status(true), Status::Completed);
    let skip = cluster.node(NODE).disk.log(JOURNAL).find_map(|(_, entry)| match entry {
        Entry::Event(_, Event::Progress(Progress::Done(WAIVER))) => panic!("the skip is an event"),
        Entry::Saga(copy) if copy.progress.done.contains(WAIVER) => Some(copy),
        _ => None,
    });
    assert_eq!(skip.unwrap().step(WAIVER).unwrap().result, None);
}

#[test]
fn a_signal_that_0423ce6b_has_skipped_retains_its_value() {
    let mut cluster = with_early_signal();
    cluster.crash(NODE, 0);
    let events = [
        Event::Signalled(ELIGIBLE, [0].into()),
        Event::Progress(Progress::Done(ELIGIBLE)),
        Event::Progress(Progress::Done(WAIVER)),
    ];
    let disk = &mut cluster.node_mut(NODE).disk;
    for (index, event) in (disk.last_index(JOURNAL).unwrap() + 1..).zip(events) {
        disk.apply(Record::append(JOURNAL, index, Entry::Event(SagaId(1), event))).unwrap();
    }
    cluster.restart(NODE);
    send(&mut cluster, Command::Tick);
    assert!(saga(&cluster).step(RECEIPT).unwrap().wakes_at.is_some(), "the next step is skipped");

    send(&mut cluster, Command::Cancel { id: RequestId(0), key: "a".into() });
    assert_eq!(saga(&cluster).status(true), Status::Compensated);
    assert_eq!(saga(&cluster).step(WAIVER).unwrap().result, Some([1].into()));
}
