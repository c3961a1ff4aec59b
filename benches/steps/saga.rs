//! Sagas of ten empty steps, one after another: quorate's orchestrator with the ledger, and a disk image in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Input, Machine};
use quorate::saga::{
    Cell, Config, Definition, DefinitionId, Entry, Kind, Member, Notice, Orchestrator, Outcome, Policy,
    Request, SagaId, Step, StepGraph, TaskId, Version,
};
use quorate::time::Time;

pub(crate) const STEPS: u64 = 10;
const ME: NodeId = NodeId(1);
const DEFINITION: DefinitionId = DefinitionId(1);
const VERSION: Version = Version(1);

pub(crate) struct QuorateSaga {
    machine: Orchestrator<()>,
    ledger: LedgerOf<Orchestrator<()>>,
    disk: Image<Cell, Entry<()>>,
    sagas: u64,
    /// Records written.
    pub(crate) records: u64,
    /// The task that is refused, if sagas are to be compensated.
    refuses: Option<u64>,
}

impl QuorateSaga {
    /// Sagas whose last step is done, or refused. If it is refused, all others are undone.
    pub(crate) fn new(goes_back: bool) -> Result<Self, Box<dyn std::error::Error>> {
        let mut outline = StepGraph::new();
        let mut after = Vec::new();
        for task in 1..=STEPS {
            let (kind, policy) = (Kind::Compensatable, Policy::default());
            let step = Step { task: TaskId(task), service: ME, kind, after: after.clone(), policy };
            after = vec![outline.add_step(step)];
        }
        let config = Config::new(ClusterId(1), [Definition::new(DEFINITION, VERSION, outline)?]);
        Ok(Self {
            machine: Orchestrator::new(Member { me: ME, config: Arc::new(config) })?,
            ledger: LedgerOf::<Orchestrator<()>>::new(ME),
            disk: Image::default(),
            sagas: 0,
            records: 0,
            refuses: goes_back.then_some(STEPS),
        })
    }

    /// Runs `sagas` to their ends, one after another, and forgets them.
    pub(crate) fn run(&mut self, sagas: u64) {
        for _ in 0..sagas {
            self.sagas += 1;
            let (id, saga) = (RequestId(self.sagas), SagaId(self.sagas));
            let begin = Request::Begin { id, saga, definition: DEFINITION, version: VERSION, input: () };
            let mut next = Some(begin);
            let mut ended = false;
            while let Some(request) = next.take() {
                self.machine.step(Input::Request(request), &mut self.ledger.context(Time::ZERO, || 0));
                self.write();
                while let Some(output) = self.ledger.next_output() {
                    match output {
                        Output::Notify(Notice::Call(call)) => {
                            let outcome = match call.action {
                                quorate::saga::Action::Undo => Outcome::Undone,
                                _ if self.refuses == Some(call.task.0) => Outcome::Refused,
                                _ => Outcome::Done,
                            };
                            next = Some(Request::Answer(call.answer(outcome)));
                        }
                        Output::Notify(Notice::Ended { saga, .. }) => {
                            ended = true;
                            next = Some(Request::Forget { id, saga });
                        }
                        _ => {}
                    }
                }
            }
            assert!(ended, "the saga must have ended");
        }
    }

    /// Runs `sagas` to their ends, `concurrent` of them at a time, and forgets them. The calls are answered in turn, and
    /// the clock advances, so each step cancels the timer that is due first. The disk retains nothing.
    #[allow(dead_code, reason = "the comparison in `benches/transactions` runs one saga at a time")]
    pub(crate) fn run_concurrently(&mut self, sagas: u64, concurrent: usize) {
        let mut begins = (self.sagas + 1..=self.sagas + sagas).map(|number| {
            let (id, saga) = (RequestId(number), SagaId(number));
            Request::Begin { id, saga, definition: DEFINITION, version: VERSION, input: () }
        });
        self.sagas += sagas;
        let mut requests: VecDeque<_> = begins.by_ref().take(concurrent).collect();
        let mut now = Time::ZERO;
        let mut ended = 0;
        while let Some(request) = requests.pop_front() {
            now = now.after(Duration::from_micros(1));
            self.machine.step(Input::Request(request), &mut self.ledger.context(now, || 0));
            if let Some(batch) = self.ledger.begin_batch(usize::MAX) {
                self.ledger.complete(batch);
            }
            while let Some(output) = self.ledger.next_output() {
                match output {
                    Output::Notify(Notice::Call(call)) => {
                        requests.push_back(Request::Answer(call.answer(Outcome::Done)));
                    }
                    Output::Notify(Notice::Ended { saga, .. }) => {
                        ended += 1;
                        requests.push_back(Request::Forget { id: RequestId(0), saga });
                        requests.extend(begins.next());
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(ended, sagas, "every saga must have ended");
    }

    fn write(&mut self) {
        while let Some(batch) = self.ledger.begin_batch(usize::MAX) {
            for record in self.ledger.batch() {
                self.records += 1;
                self.disk.apply(record.clone()).expect("a valid record");
            }
            self.ledger.complete(batch);
        }
    }
}
