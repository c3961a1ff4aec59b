//! A saga: the orchestrator crashes in the middle of an order, the card is then declined, and the reservation
//! is undone exactly once.
//!
//! ```text
//! cargo run --example saga
//! ```
//!
//! `testing::Cluster` plays the disk and the clock, so the story runs in virtual time and is the same on every
//! run. To write the steps as ordinary async functions instead, see `docs/guides/sagas.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::{Action, Call, Config, Definition, DefinitionId, End, IdempotencyKey, Kind, Member};
use quorate::saga::{
    Notice, Orchestrator, Outcome, Policy, Request, SagaId, Step, StepGraph, TaskId, Version,
};
use quorate::testing::Cluster;

const ME: NodeId = NodeId(1);
const ORDER: DefinitionId = DefinitionId(1);
const RESERVE: TaskId = TaskId(1);
const CHARGE: TaskId = TaskId(2);
const SHIP: TaskId = TaskId(3);

/// The input of a saga is the number of items in the order.
type Items = u32;

/// The warehouse and the payment provider. They outlive a crash of the orchestrator.
struct Services {
    stock: Items,
    /// What has become of each reservation. The orchestrator retries a call whose outcome it does not know, so a
    /// service must recognise the key of a call that it has already carried out.
    reservations: BTreeMap<IdempotencyKey, Outcome>,
}

impl Services {
    fn carry_out(&mut self, call: &Call<Items>) -> Outcome {
        match (call.task, call.action) {
            (RESERVE, Action::Do) => self.reserve(call.key, call.input),
            (RESERVE, Action::Undo) => self.release(call.key, call.input),
            (CHARGE, Action::Do) => {
                println!("  The card is declined.");
                Outcome::Refused
            }
            _ => unreachable!("an order that is not paid is never shipped or refunded"),
        }
    }

    fn reserve(&mut self, key: IdempotencyKey, items: Items) -> Outcome {
        if let Some(outcome) = self.reservations.get(&key) {
            println!("  The warehouse has seen this call before, and only repeats its answer.");
            return *outcome;
        }
        self.stock -= items;
        self.reservations.insert(key, Outcome::Done);
        println!("  The warehouse reserves {items} items, and has {} left.", self.stock);
        Outcome::Done
    }

    /// Remembers the key even if nothing was reserved, so that a delayed `reserve` cannot take effect afterwards.
    fn release(&mut self, key: IdempotencyKey, items: Items) -> Outcome {
        if self.reservations.insert(key, Outcome::Undone) == Some(Outcome::Done) {
            self.stock += items;
            println!("  The warehouse releases the {items} items, and has {} again.", self.stock);
        }
        Outcome::Undone
    }
}

/// Reserve, charge, ship. The charge is the pivot: earlier steps are undone if it fails, and later steps are
/// retried once it has succeeded.
fn order() -> Result<Definition, Box<dyn Error>> {
    // The service of each step is the orchestrator's own node, so the calls reach us as notices.
    let step = |task, kind, after| Step { task, service: ME, kind, after, policy: Policy::default() };
    let mut steps = StepGraph::new();
    let reserve = steps.add_step(step(RESERVE, Kind::Compensatable, vec![]));
    let charge = steps.add_step(step(CHARGE, Kind::Pivot, vec![reserve]));
    steps.add_step(step(SHIP, Kind::Retriable, vec![charge]));
    Ok(Definition::new(ORDER, Version(1), steps)?)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut services = Services { stock: 10, reservations: BTreeMap::new() };
    let mut shop = Cluster::<Orchestrator<Items>>::new(7);
    shop.add(ME, Member { me: ME, config: Config::new(ClusterId(1), [order()?]).into() });

    println!("A customer orders 3 items.");
    let begin = Request::Begin {
        id: RequestId(1),
        saga: SagaId(1),
        definition: ORDER,
        version: Version(1),
        input: 3,
    };
    shop.request(ME, begin);
    for notice in shop.take_notices(ME) {
        if let Notice::Call(call) = notice {
            services.carry_out(&call);
        }
    }
    assert_eq!(services.stock, 7);

    println!("The orchestrator crashes before the answer arrives. It restarts, and calls again.");
    shop.restart(ME);

    for _ in 0..60 {
        shop.advance(Duration::from_secs(1));
        for notice in shop.take_notices(ME) {
            match notice {
                Notice::Call(call) => {
                    shop.request(ME, Request::Answer(call.answer(services.carry_out(&call))));
                }
                Notice::CompensationStarted { .. } => println!("The orchestrator undoes the finished steps."),
                Notice::Ended { end, .. } => {
                    assert!(matches!(end, End::Compensated { .. }));
                    assert_eq!(services.stock, 10);
                    println!("The order is cancelled, and has left nothing behind.");
                    return Ok(());
                }
                _ => {}
            }
        }
    }
    Err("the saga has not ended within a minute".into())
}

#[test]
fn a_declined_order_is_undone_across_a_crash() -> Result<(), Box<dyn Error>> {
    main()
}
