//! The acts of an operator, with a state machine that has arguments.

use quorate::driver::service::{Service, Setup};
use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::testing::simulation::Boot;

use super::fixture::scripted;

/// Retains numbers up to its capacity. The default one has no room.
#[derive(Default)]
struct Shelf {
    capacity: usize,
    numbers: Vec<u64>,
}

impl StateMachine for Shelf {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, _: Index, number: u64) {
        self.restore(number);
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.numbers.clone()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.numbers.clone()
    }

    fn restore(&mut self, number: u64) {
        if self.numbers.len() < self.capacity {
            self.numbers.push(number);
        }
    }

    fn empty(&self) -> Self {
        Self { capacity: self.capacity, numbers: Vec::new() }
    }
}

fn setup(boot: &Boot) -> Setup {
    boot.service_setup().with_state(Shelf { capacity: 10, numbers: Vec::new() })
}

#[test]
fn a_backup_is_read_with_the_state_of_the_program() {
    scripted(async |sim| {
        let nodes = sim.nodes::<Service<Shelf>>(1, |boot| {
            if boot.is_first() {
                setup(boot).create(boot.directory())?;
            }
            Ok(setup(boot).start(boot.directory())?)
        });
        nodes.retry(async |shelf| shelf.write(7).await).await;
        let backup = nodes.back_up().await;

        let restored = nodes.restore(&backup, 1).await;
        assert_eq!(restored.retry(async |shelf| shelf.read(()).await).await, [7]);

        let restored = nodes.restore_with(&backup, 1, setup).await;
        assert_eq!(restored.retry(async |shelf| shelf.read(()).await).await, [7]);
    });
}

#[test]
fn a_founder_is_replaced_right_after_the_start() {
    scripted(async |sim| {
        let nodes = sim.service::<Shelf>(3);
        let successor = nodes.replace(NodeId(1)).await;
        assert_eq!(successor.call(async |shelf| shelf.read(()).await).await, Ok(Ok(Vec::new())));
    });
}
