//! Runs an engine with the limits of three nodes at a steady rate, in virtual time, for two retentions. Then measures the step in
//! which a new leader recovers it.

use std::time::{Duration, Instant};

use quorate::driver::sagas::Setup;
use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::saga::workflow::{
    Cell, Command, Engine, Entry, Member, Notice, Plan, PlanStep, Request, Returned, WallTime, Work,
};
use quorate::saga::{Kind, StepId, Version};
use quorate::time::Time;

use crate::Outcome;

/// The input, and each result. With a key of 36 bytes, a saga has 196 bytes of its own.
const VALUE: [u8; 40] = [7; 40];

pub(crate) fn run(retention_seconds: u32, rate: u32) -> Outcome<()> {
    let member = member(Duration::from_secs(retention_seconds.into()))?;
    let mut engine = Engine::new(member.clone())?;
    let mut disk = Image::default();
    let mut now = WallTime(0);
    let mut peak_bytes = 0;
    let sagas = 2 * u64::from(retention_seconds) * u64::from(rate);
    for number in 0..sagas {
        now = now.after(Duration::from_secs(1) / rate);
        let key = format!("{number:036}").into();
        let start = Command::Start {
            id: RequestId(number),
            key,
            name: "order".into(),
            version: Version(1),
            input: VALUE.into(),
        };
        execute(&mut engine, &mut disk, now, start)?;
        peak_bytes = peak_bytes.max(engine.archive_bytes());
    }

    let begun = Instant::now();
    let mut successor = Engine::recover(member, &disk, 0)?;
    execute(&mut successor, &mut disk, now, Command::Tick)?;
    let seconds = begun.elapsed().as_secs_f64();
    let retained = successor.archived_sagas().count() + successor.sagas().len();
    println!(
        r#"{{"sagas": {sagas}, "retained": {retained}, "peak_bytes": {peak_bytes}, "recovery_seconds": {seconds}}}"#
    );
    Ok(())
}

fn member(retention: Duration) -> Outcome<Member> {
    let steps = vec![
        PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]),
        PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0)]),
        PlanStep::new("ship", Kind::Retriable, Work::Call, vec![StepId(1)]),
    ];
    // The setup is never opened: it only provides the defaults.
    let me = NodeId(1);
    let mut config = Setup::new().replicated(ClusterId(1), me, [(me, "127.0.0.1:7100")]).config;
    config.plans = vec![Plan::new("order", Version(1), None, steps)?];
    config.retention = retention;
    Ok(Member { me, config: config.into() })
}

/// Sends `command`, and answers all calls that follow from it. A refusal is an error.
fn execute(
    engine: &mut Engine,
    disk: &mut Image<Cell, Entry>,
    now: WallTime,
    command: Command,
) -> Outcome<()> {
    let mut commands = vec![command];
    while let Some(command) = commands.pop() {
        let mut recorder = Recorder::new(Time::ZERO, &[]);
        engine.step(Input::Request(Request { now, command }), &mut recorder);
        for effect in recorder.effects {
            match effect {
                Effect::Persist(record) => disk.apply(record)?,
                Effect::Notify { notice: Notice::Call(call), .. } => {
                    commands.push(call.answer(Returned::Done(VALUE.into())));
                }
                Effect::Notify { notice: Notice::Refused { reason, .. }, .. } => return Err(reason.into()),
                _ => {}
            }
        }
    }
    Ok(())
}
