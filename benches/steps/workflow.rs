//! Sagas of three steps on the engine that `driver::sagas` runs, with the ledger and a disk that retains nothing.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Input, Machine};
use quorate::saga::workflow::{
    Command, Config, Engine, Member, Notice, Plan, PlanStep, Request, Returned, WallTime, Work,
};
use quorate::saga::{Kind, StepId, Version};
use quorate::time::Time;

const ME: NodeId = NodeId(1);
const NAME: &str = "order";
const VERSION: Version = Version(1);
/// The input, and each result.
const VALUE: [u8; 16] = [7; 16];

pub(crate) struct Orders {
    engine: Engine,
    ledger: LedgerOf<Engine>,
    now: WallTime,
    started: u64,
}

impl Orders {
    pub(crate) fn new() -> Self {
        let steps = vec![
            PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]),
            PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0)]),
            PlanStep::new("ship", Kind::Retriable, Work::Call, vec![StepId(1)]),
        ];
        let plan = Plan::new(NAME, VERSION, None, steps).expect("a valid plan");
        let mut config = Config::new(ClusterId(1), vec![plan], 0x5eed);
        // About 10,000 sagas are retained, however long the benchmark runs.
        config.retention = Duration::from_secs(40);
        let engine = Engine::new(Member { me: ME, config: config.into() }).expect("a valid configuration");
        Self { engine, ledger: LedgerOf::<Engine>::new(ME), now: WallTime(0), started: 0 }
    }

    /// Starts `sagas` at once, and runs them to their ends.
    pub(crate) fn run(&mut self, sagas: u64) {
        for _ in 0..sagas {
            self.started += 1;
            let id = RequestId(self.started);
            let key = format!("order-{}", self.started).into();
            self.step(Command::Start { id, key, name: NAME.into(), version: VERSION, input: VALUE.into() });
        }
        let mut calls = 0;
        let mut ended = 0;
        while let Some(batch) = self.ledger.begin_batch(usize::MAX) {
            self.ledger.complete(batch);
            while let Some(output) = self.ledger.next_output() {
                match output {
                    Output::Notify(Notice::Call(call)) => {
                        calls += 1;
                        self.step(call.answer(Returned::Done(VALUE.into())));
                    }
                    Output::Notify(Notice::Settled(_)) => ended += 1,
                    _ => {}
                }
            }
        }
        assert_eq!(calls, 3 * sagas);
        assert_eq!(ended, sagas);
    }

    fn step(&mut self, command: Command) {
        self.now = self.now.after(Duration::from_millis(1));
        let request = Request { now: self.now, command };
        self.engine.step(Input::Request(request), &mut self.ledger.context(Time(self.now.0), || 0));
    }
}
