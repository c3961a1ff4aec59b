//! A bare workflow engine, in a loop that only answers `TimeWanted`: it times its calls, and answers those who wait.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Member, Notice, Plan, PlanStep, Remedy, Request, Returned, Status,
    WallTime, Work,
};
use quorate::saga::{Kind, Version};
use quorate::testing::{Application, Cluster, Node, Random};

const ME: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

struct Clock;

impl Application<Engine> for Clock {
    fn on_notice(&mut self, node: &Node<Engine>, notice: &Notice) -> Option<Request> {
        (*notice == Notice::TimeWanted)
            .then_some(Request { now: WallTime(node.now.0), command: Command::Tick })
    }
}

struct Shop(Cluster<Engine, Clock>);

impl Shop {
    /// The only step has the default policy: five attempts of 10 s each.
    fn new() -> Self {
        let charge = PlanStep::new("charge", Kind::Pivot, Work::Call, vec![]);
        let plan = Plan::new("order", Version(1), Some(60 * SECOND), vec![charge]).expect("a valid plan");
        let member = Member { me: ME, config: Config::new(ClusterId(1), vec![plan], 7).into() };
        let mut cluster = Cluster::with_application(Random::Fixed(0), Clock);
        cluster.add_node(Node::new(ME, member).with_check(Engine::check));
        Self(cluster)
    }

    fn send(&mut self, command: Command) {
        self.0.request(ME, Request { now: WallTime(self.0.now.0), command });
    }

    fn run(&mut self, id: u64) {
        let (key, name, input) = ("a".into(), "order".into(), [].into());
        self.send(Command::Run { id: RequestId(id), key, name, version: Version(1), input, items: vec![] });
    }

    /// Lets `seconds` pass, and returns what the application has been told since the last time.
    fn pass(&mut self, seconds: u32) -> Vec<String> {
        self.0.advance(seconds * SECOND);
        let line = |notice| match notice {
            Notice::Call(call) => Some(format!("call {}", call.number)),
            Notice::Abandon { call, has_timed_out: true } => Some(format!("timeout {}", call.number)),
            Notice::Abandon { call, has_timed_out: false } => Some(format!("abandon {}", call.number)),
            Notice::Accepted { id, saga } => Some(format!("reply {}: {:?}", id.0, saga.status(true))),
            _ => None,
        };
        self.0.take_notices(ME).into_iter().filter_map(line).collect()
    }

    fn call(&mut self) -> Call {
        let notice = self.0.expect_notice(ME, |notice| matches!(notice, Notice::Call(_)));
        let Notice::Call(call) = notice else { panic!("{notice:?} is no call") };
        call
    }
}

#[test]
fn the_timeout_of_a_step_applies() {
    let mut shop = Shop::new();
    shop.run(1);
    assert_eq!(shop.pass(9), ["call 1"]);
    assert_eq!(shop.pass(2), ["timeout 1", "call 2"]);
    let rest =
        ["timeout 2", "call 3", "timeout 3", "call 4", "timeout 4", "call 5", "timeout 5", "reply 1: Stuck"];
    assert_eq!(shop.pass(60), rest);
    assert_eq!(shop.0.node(ME).timers(), []);
}

#[test]
fn a_stalled_disk_costs_no_attempt() {
    let mut shop = Shop::new();
    shop.0.node_mut(ME).disk_works = false;
    shop.run(1);
    assert_eq!(shop.pass(55), [""; 0]);
    shop.0.node_mut(ME).disk_works = true;
    shop.0.carry_out(ME);
    assert_eq!(shop.pass(9), ["call 1"]);
    assert_eq!(shop.pass(2), ["timeout 1", "call 2"]);
}

#[test]
fn a_jump_of_the_wall_clock_fails_no_call() {
    let mut shop = Shop::new();
    shop.run(1);
    assert_eq!(shop.pass(1), ["call 1"]);
    shop.0.request(ME, Request { now: WallTime(0).after(3600 * SECOND), command: Command::Tick });
    assert_eq!(shop.pass(1), [""; 0]);
}

#[test]
fn an_answer_after_the_timeout_is_ignored() {
    let mut shop = Shop::new();
    shop.run(1);
    let first = shop.call();
    assert_eq!(shop.pass(11), ["timeout 1", "call 2"]);
    shop.send(first.answer(Returned::Done([].into())));
    assert_eq!(shop.pass(1), [""; 0]);
}

#[test]
fn a_repeated_run_learns_an_end_that_a_crash_has_hidden() {
    let mut shop = Shop::new();
    shop.run(1);
    let call = shop.call();
    shop.0.node_mut(ME).disk_works = false;
    shop.send(call.answer(Returned::Done([].into())));
    shop.0.crash(ME, usize::MAX);
    shop.0.restart(ME);
    shop.0.node_mut(ME).disk_works = true;
    assert_eq!(shop.pass(1), [""; 0], "neither the reply nor the call is repeated");
    shop.run(2);
    shop.send(Command::Wait { id: RequestId(3), key: "a".into() });
    assert_eq!(shop.pass(0), ["reply 2: Completed", "reply 3: Completed"]);
}

#[test]
fn a_running_poll_that_is_given_up_is_abandoned() {
    let mut shop = Shop::new();
    shop.run(1);
    let call = shop.call();
    shop.send(call.answer(Returned::NotYet(SECOND)));
    assert_eq!(shop.pass(2), ["call 2"]);
    let (key, step) = ("a".into(), "charge".into());
    shop.send(Command::Resolve { id: RequestId(2), key, step, remedy: Remedy::GiveUp, unfit: vec![] });
    assert_eq!(shop.pass(0), ["abandon 2", "reply 1: GivenUp", "reply 2: GivenUp"]);
    assert_eq!(shop.0.machine(ME).sagas().next().map(|saga| saga.status(true)), Some(Status::GivenUp));
}

#[test]
fn a_call_that_outlasts_a_drain_is_abandoned() {
    let mut shop = Shop::new();
    shop.run(1);
    shop.send(Command::DrainWithin(SECOND));
    assert_eq!(shop.pass(20), ["call 1", "abandon 1"]);
}
