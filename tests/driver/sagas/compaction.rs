//! The bytes that the engine writes to compact its log.

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::saga::workflow::{
    Command, Config, Engine, Member, Notice, Plan, PlanStep, Request, Returned, WallTime, Work,
};
use quorate::saga::{Kind, Version};
use quorate::time::Time;

use crate::fixture::HOUR;

const LARGE_BYTES: usize = 10_000;

/// An engine with the limit of three nodes. A saga `wait` waits for a signal, and a saga `pay` ends at once.
fn engine() -> Engine {
    let plan = |name, work| {
        Plan::new(name, Version(1), None, vec![PlanStep::new("a", Kind::Compensatable, work, Vec::new())])
            .unwrap()
    };
    let mut config =
        Config::new(ClusterId(1), vec![plan("wait", Work::Signal(HOUR)), plan("pay", Work::Call)], 1);
    config.set_log_entries_per_saga(4);
    Engine::new(Member { me: NodeId(1), config: config.into() }).unwrap()
}

/// Starts `count` sagas with inputs of this size, and answers their calls. Returns the bytes of all records.
fn start(engine: &mut Engine, name: &str, count: usize, input_bytes: usize) -> usize {
    let start = |number| {
        let key = format!("{name}-{number}").into();
        Command::start(RequestId(0), key, name.into(), Version(1), vec![7; input_bytes].into(), Vec::new())
    };
    let mut commands: Vec<_> = (0..count).map(start).collect();
    let mut bytes = 0;
    while let Some(command) = commands.pop() {
        let mut recorder = Recorder::new(Time::ZERO, &[]);
        engine.step(Input::Request(Request { now: WallTime(0), command }), &mut recorder);
        for effect in recorder.effects {
            match effect {
                Effect::Persist(record) => bytes += postcard::to_vec(&record).unwrap().len(),
                Effect::Notify { notice: Notice::Call(call), .. } => {
                    commands.push(call.answer(Returned::Done([].into())));
                }
                Effect::Notify { notice: Notice::Refused { reason, .. }, .. } => panic!("{reason}"),
                _ => {}
            }
        }
    }
    bytes
}

#[test]
fn small_sagas_pay_little_for_large_ones_that_wait() {
    let alone = start(&mut engine(), "pay", 3000, 0);
    let mut engine = engine();
    start(&mut engine, "wait", 100, LARGE_BYTES);
    let beside = start(&mut engine, "pay", 3000, 0);
    assert!(beside < 10 * alone, "{beside} bytes instead of {alone}");
}

#[test]
fn large_sagas_keep_the_log_short() {
    let mut engine = engine();
    start(&mut engine, "wait", 100, LARGE_BYTES);
    start(&mut engine, "pay", 3000, LARGE_BYTES);
    assert!(engine.log_entries() < 2000, "{} entries", engine.log_entries());
}
