//! An application of the saga engine, as a template for users with their own event loop.
//!
//! The first attempt to charge is never answered, so the engine times it out. The second attempt is refused,
//! so the reservation is undone.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Member, Notice, Plan, PlanStep, Request, Returned, Status, WallTime, Work,
};
use quorate::saga::{Action, Kind, StepId, Version};
use quorate::testing::WireCluster;
use quorate::time::Time;

/// Stands for the services, which detect duplicates by the key. `None` if no reply arrives.
fn call_service(call: &Call, _key: String) -> Option<Returned> {
    match (call.step, call.number) {
        (StepId(0), _) => Some(Returned::Done([].into())), // `call.action` is `Do`, and later `Undo`
        (_, 1) => None,
        _ => Some(Returned::Refused("no funds".into())),
    }
}

/// Each request carries the wall-clock time, because sleeps and deadlines must survive a restart.
fn stamped(command: Command, now: Time) -> Request {
    Request { now: WallTime(now.0), command } // in production, nanoseconds since 1970
}

#[test]
fn a_refused_charge_undoes_the_reservation() -> Result<(), Box<dyn std::error::Error>> {
    let reserve = PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]);
    let charge = PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0)]);
    let plan = Plan::new("order", Version(1), None, vec![reserve, charge])?;
    let nonce = 0; // the node mixes its seed in
    let member = Member { me: NodeId(0), config: Config::new(ClusterId(1), vec![plan], nonce).into() };
    let mut cluster = WireCluster::new(ClusterId(1), 7);
    let mut shop = [cluster.start::<Engine>(NodeId(0), member)?];

    let key = "order-17".into();
    let run = Command::Run {
        id: RequestId(1),
        key,
        name: "order".into(),
        version: Version(1),
        input: [].into(),
        items: vec![],
    };
    shop[0].request(stamped(run, cluster.now()), cluster.now());
    let mut status = None;
    let mut undone = Vec::new();
    cluster.run(Duration::from_secs(15), &mut shop, |node, notice, now| match notice {
        Notice::Call(call) => {
            if call.action == Action::Undo {
                undone.push(call.step);
            }
            if let Some(returned) = call_service(&call, call.call_key()) {
                node.request(stamped(call.answer(returned), now), now);
            }
        }
        Notice::TimeWanted => node.request(stamped(Command::Tick, now), now),
        Notice::Accepted { saga, .. } => {
            let has_plan = true;
            status = Some(saga.status(has_plan));
        }
        _ => {}
    });
    assert_eq!(undone, [StepId(0)]);
    assert_eq!(status, Some(Status::Compensated));
    Ok(())
}
