//! Records the reads and writes of clients in virtual time, and checks that they are linearizable.

use quorate::testing::simulation::Sim;
use quorate_check::history::{
    BUDGET, ClientLog, Key, Recorder, Register, RegisterOperation, RegisterOutcome, Verdict, linearizable,
};

/// A call and its answer. Each call counts as a client of its own, so that calls can be pipelined.
const EVENTS_OF_A_CALL: usize = 2;

type Value = Option<u64>;

/// The calls of registers that begin without a value.
pub struct History {
    sim: Sim,
    recorder: Recorder<RegisterOperation<Value>, RegisterOutcome<Value>>,
}

/// A call that has begun. If it is dropped, its outcome is unknown.
pub struct OpenCall {
    sim: Sim,
    log: ClientLog<RegisterOperation<Value>, RegisterOutcome<Value>>,
}

impl History {
    pub fn new(sim: Sim) -> Self {
        Self { sim, recorder: Recorder::new(EVENTS_OF_A_CALL) }
    }

    pub fn begin_read(&self, key: u64) -> OpenCall {
        self.begin(key, RegisterOperation::Read)
    }

    pub fn begin_write(&self, key: u64, value: Value) -> OpenCall {
        self.begin(key, RegisterOperation::Write(value))
    }

    fn begin(&self, key: u64, operation: RegisterOperation<Value>) -> OpenCall {
        let mut log = self.recorder.client();
        log.called(nanos(self.sim), Key(key), operation).unwrap();
        OpenCall { sim: self.sim, log }
    }

    pub fn assert_linearizable(&self) {
        let history = self.recorder.history().unwrap();
        match linearizable(&Register { initial: None }, &history, BUDGET) {
            Verdict::Holds => {}
            Verdict::Violated(violation) => panic!("not linearizable: {}", violation.explain(&history)),
            Verdict::Undecided(undecided) => panic!("{}", undecided.explain(&history)),
        }
    }
}

impl OpenCall {
    pub fn read(mut self, value: Value) {
        self.log.returned(nanos(self.sim), RegisterOutcome::Value(value));
    }

    pub fn written(mut self) {
        self.log.returned(nanos(self.sim), RegisterOutcome::Done);
    }

    /// The caller was told that the call never takes effect.
    pub fn refused(mut self) {
        self.log.failed(nanos(self.sim));
    }
}

fn nanos(sim: Sim) -> u64 {
    sim.now().as_nanos().try_into().unwrap()
}
