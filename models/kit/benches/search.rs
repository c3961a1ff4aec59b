//! The built-in search beside a plain model of stateright, on one thread.
//!
//! Both explore Safra's termination detection (Dijkstra, EWD998) on a network that delivers every message, and must find the same
//! number of states. They share the protocol, so the ratio compares only the checkers. The times are CPU times on Linux, and
//! wall-clock times elsewhere.

use std::borrow::Cow;
use std::time::Instant;

use quorate_check::check::{Progress, RunOptions};
use quorate_check::prelude::*;
use quorate_check::stateright::actor::{Actor, ActorModel, Id, Network, Out, model_timeout};
use quorate_check::stateright::{Checker, Expectation, Model};
use quorate_check::world::Rules;
use serde::{Deserialize, Serialize};

const NODES: u8 = 3;
/// How many tasks each node may hand to others.
const TASKS_MAX: u8 = 2;
const ROUNDS: usize = 5;
const SAFE: &str = "only termination is announced";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize)]
enum Message {
    Task,
    /// The tasks in flight according to the nodes so far, and whether one of those has received any.
    Probe {
        balance: i8,
        is_tainted: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, Serialize, Deserialize)]
enum Deed {
    Finish,
    Delegate(u8),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Worker {
    me: u8,
    is_busy: bool,
    is_tainted: bool,
    balance: i8,
    delegated: u8,
    probe: Option<Message>,
    has_announced: bool,
}

impl Worker {
    fn new(me: u8) -> Self {
        let probe = (me == 0).then_some(Message::Probe { balance: 0, is_tainted: true });
        Self { me, is_busy: true, is_tainted: false, balance: 0, delegated: 0, probe, has_announced: false }
    }

    fn deeds(&self) -> impl Iterator<Item = Deed> {
        let others = (0..NODES).filter(|other| *other != self.me && self.delegated < TASKS_MAX);
        others.map(Deed::Delegate).chain([Deed::Finish]).filter(|_| self.is_busy)
    }

    /// Returns the message to send, with its receiver.
    fn act(&mut self, deed: Deed) -> Option<(u8, Message)> {
        let Deed::Delegate(to) = deed else {
            self.is_busy = false;
            return self.pass_probe();
        };
        self.balance += 1;
        self.delegated += 1;
        Some((to, Message::Task))
    }

    fn receive(&mut self, message: Message) -> Option<(u8, Message)> {
        if message == Message::Task {
            self.balance -= 1;
            self.is_busy = true;
            self.is_tainted = true;
        } else {
            self.probe = Some(message);
        }
        self.pass_probe()
    }

    fn pass_probe(&mut self) -> Option<(u8, Message)> {
        let Message::Probe { balance, is_tainted } = self.probe.take_if(|_| !self.is_busy)? else {
            return None;
        };
        let balance = balance + self.balance;
        let is_tainted = is_tainted | std::mem::take(&mut self.is_tainted);
        if self.me > 0 {
            return Some((self.me - 1, Message::Probe { balance, is_tainted }));
        }
        self.has_announced = balance == 0 && !is_tainted;
        (!self.has_announced).then_some((NODES - 1, Message::Probe { balance: 0, is_tainted: false }))
    }
}

impl Machine for Worker {
    type Config = ();
    type Message = Message;
    type Timer = Never;
    type Request = Deed;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let sent = match input {
            Input::Request(deed) => self.act(deed),
            Input::Message { message, .. } => self.receive(message),
            _ => None,
        };
        if let Some((to, message)) = sent {
            cx.send(NodeId(to.into()), message);
        }
    }
}

#[derive(Clone)]
struct Ring;

impl Spec for Ring {
    type Machine = Worker;
    type History = ();

    fn nodes(&self) -> usize {
        NODES.into()
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Worker, RecoverError> {
        Ok(Worker::new(u8::try_from(me.0).expect("the ring is small")))
    }

    fn check_durable_state(&self, _: &Worker, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<Deed>) {
        if let Some(node) = world.node(me) {
            requests.extend(node.machine.deeds());
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::<Self>::always(SAFE, |world| {
            !world.nodes()[0].machine.has_announced
                || world.machines().all(|it| !it.is_busy)
                    && world.network().iter().all(|it| it.message != Message::Task)
        })]
    }

    fn loses_messages(&self) -> bool {
        false
    }
}

/// In stateright, a timeout stands for each deed that is possible.
impl Actor for Ring {
    type Msg = Message;
    type Timer = Deed;
    type State = Worker;
    type Storage = ();
    type Random = ();

    fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> Worker {
        let worker = Worker::new(u8::try_from(usize::from(id)).expect("the ring is small"));
        worker.deeds().for_each(|deed| out.set_timer(deed, model_timeout()));
        worker
    }

    fn on_msg(&self, _: Id, worker: &mut Cow<'_, Worker>, _: Id, message: Message, out: &mut Out<Self>) {
        step_actor(worker.to_mut(), out, |worker| worker.receive(message));
    }

    fn on_timeout(&self, _: Id, worker: &mut Cow<'_, Worker>, deed: &Deed, out: &mut Out<Self>) {
        step_actor(worker.to_mut(), out, |worker| worker.act(*deed));
    }
}

fn step_actor(
    worker: &mut Worker,
    out: &mut Out<Ring>,
    step: impl FnOnce(&mut Worker) -> Option<(u8, Message)>,
) {
    let before = worker.clone();
    if let Some((to, message)) = step(worker) {
        out.send(Id::from(usize::from(to)), message);
    }
    before
        .deeds()
        .filter(|deed| worker.deeds().all(|it| it != *deed))
        .for_each(|deed| out.cancel_timer(deed));
    worker.deeds().for_each(|deed| out.set_timer(deed, model_timeout()));
}

fn by_stateright() -> u64 {
    let model = ActorModel::new((), ())
        .actors((0..NODES).map(|_| Ring))
        .init_network(Network::new_unordered_nonduplicating([]))
        .property(Expectation::Always, SAFE, |_, world| {
            !world.actor_states[0].has_announced
                || world.actor_states.iter().all(|it| !it.is_busy)
                    && world.network.iter_deliverable().all(|it| *it.msg != Message::Task)
        });
    let checker = model.checker().threads(1).spawn_dfs().join();
    checker.assert_properties();
    checker.unique_state_count() as u64
}

fn by_quorate() -> u64 {
    let limits = Limits { crashes: Some(0), duplicates: Some(0), ..Limits::default() };
    let options = RunOptions { threads: 1, ..RunOptions::default() };
    let report = quorate_check::explore::run(Rules::new(Ring, limits), &options, &Progress::default());
    report.assert_holds();
    report.unique
}

/// The CPU time of this process, if the operating system reports it as Linux does.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // User and system time are the 12th and 13th field after the name of the process, in hundredths of a second.
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    ticks.map(|ticks| Some(ticks.parse::<f64>().ok()? / 100.0)).sum()
}

/// Runs `search`, lowers `best_seconds` if it was faster, and returns its number of states.
fn timed(search: fn() -> u64, best_seconds: &mut f64) -> u64 {
    let began = Instant::now();
    let seconds = || cpu_seconds().unwrap_or_else(|| began.elapsed().as_secs_f64());
    let before = seconds();
    let states = search();
    *best_seconds = best_seconds.min(seconds() - before);
    states
}

fn main() {
    let (mut ours, mut theirs) = (f64::MAX, f64::MAX);
    let mut states = 0;
    for _ in 0..ROUNDS {
        states = timed(by_quorate, &mut ours);
        assert_eq!(states, timed(by_stateright, &mut theirs), "the models differ");
    }
    println!("{states} states: quorate {ours:.2} s, stateright {theirs:.2} s, ratio {:.2}", ours / theirs);
}
