//! A token ring after Dijkstra (1974), model checked with message loss and crashes. `docs/check/checking.md` explains it.

use quorate_check::prelude::*;

const PASSED: CellId = CellId(0);

/// A station. A station that works has the token. The disk holds the last round in which the station passed it on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(crate) struct Station {
    me: NodeId,
    passed: u64,
    works: bool,
}

impl Machine for Station {
    type Config = ();
    type Message = u64;
    type Timer = ();
    type Request = ();
    type Cell = u64;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Message { message: round, .. } => self.works |= round > self.passed,
            Input::Request(()) if self.works => {
                (self.works, self.passed) = (false, self.passed.saturating_add(1));
                cx.persist(Record::Put { cell: PASSED, value: self.passed });
            }
            Input::Start | Input::Timer(()) => {
                let starts_round = u64::from(self.me == NodeId(2)); // the last station hands over the next round
                cx.send(NodeId((self.me.0 + 1) % 3), self.passed.saturating_add(starts_round));
                cx.set_timer((), Delay::exactly(std::time::Duration::from_millis(50)));
            }
            _ => {}
        }
    }
}

#[derive(Clone)]
pub(crate) struct Ring; // of three stations

impl Spec for Ring {
    type Machine = Station;
    type History = ();

    fn nodes(&self) -> usize {
        3
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _applied: u64) -> Result<Station, RecoverError> {
        Ok(Station { me, passed: disk.get(PASSED).copied().unwrap_or(0), works: false })
    }

    fn check_durable_state(&self, station: &Station, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        if disk.get(PASSED).copied().unwrap_or(0) == station.passed { Ok(()) } else { Err("passed") }
    }

    fn requests(&self, ring: &World<Self>, me: NodeId, requests: &mut Vec<()>) {
        requests.extend(ring.node(me).filter(|node| node.machine.works).map(|_| ()));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one token", |ring| ring.machines().filter(|s| s.works).count() < 2),
            Property::sometimes("the token completes a round", |ring| ring.machines().all(|s| s.passed > 0)),
        ]
    }
}

fn main() -> std::process::ExitCode {
    let limits = Limits { requests: Some(7), ..Limits::faults(3, 2, 1) };
    cli::main(&Registry::of_world("token-ring", Ring, limits))
}
