//! The smallest state machine, so that a service is measured without an application.

use quorate::raft::Index;
use quorate::replicated::StateMachine;

#[derive(Default)]
pub(crate) struct Counter(pub(crate) u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}
