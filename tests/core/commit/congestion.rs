//! The congestion control of a hosted coordinator, with scripted replies from its remote resources.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use oorandom::Rand32;
use quorate::commit::coordinator::{self, Refusal};
use quorate::commit::{Config, Coordinator, Member, Message, Mode, TxId, Vote};
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;
use quorate_core::internal::commit::{Catalog, Host, Notice, Request, Timer};
use quorate_core::internal::hidden;

type Work = Vec<u8>;
type Plain = Coordinator<Work>;
type Hosted = Host<Work, Plain>;
type Sent = Vec<(NodeId, Message<Work>)>;

const ME: NodeId = NodeId(1);
const A: NodeId = NodeId(2);
const B: NodeId = NodeId(3);
/// One prepare of this size is more than an empty window holds.
const WORK_BYTES: usize = 20_000;

fn config() -> Arc<Config> {
    Arc::new(Config::new(ClusterId(7), [ME, A, B]))
}

const fn tx(number: u64) -> TxId {
    TxId { coordinator: ME, number }
}

fn begin(id: u64, nodes: &[NodeId]) -> coordinator::Request<Work> {
    let branches = nodes.iter().map(|node| (*node, vec![0; WORK_BYTES])).collect();
    coordinator::Request::BeginInOrder { id: RequestId(id), mode: Mode::PresumedNothing, branches }
}

/// Steps `machine`, and returns its messages and its notices.
fn step<M: Machine<Message = Message<Work>>>(
    machine: &mut M,
    input: InputOf<M>,
    now: Time,
) -> (Sent, Vec<M::Notice>) {
    let mut cx = Recorder::new(now, &[]);
    machine.step(input, &mut cx);
    let mut sent = Vec::new();
    let mut notices = Vec::new();
    for effect in cx.effects {
        match effect {
            Effect::Send { to, message, .. } => sent.push((to, message)),
            Effect::Notify { notice, .. } => notices.push(notice),
            _ => {}
        }
    }
    (sent, notices)
}

struct Bench {
    host: Hosted,
    notices: Vec<Notice<Work>>,
    now: Time,
}

impl Bench {
    fn new() -> Self {
        Self::with(&config())
    }

    fn with(config: &Arc<Config>) -> Self {
        let catalog = Catalog { store: 1, names: Vec::new() };
        let host = Host::recover(ME, config, catalog, std::iter::empty(), &Image::default()).unwrap();
        Self { host, notices: Vec::new(), now: Time::ZERO }
    }

    /// Begins 10 transactions at `A`. It answers the first in the second period, and the next in the seventh.
    fn congested() -> Self {
        Self::congested_with(&config())
    }

    fn congested_with(config: &Arc<Config>) -> Self {
        let mut bench = Self::with(config);
        (1..=10).for_each(|id| assert_eq!(bench.begin(id, &[A]), [id]));
        bench.resend();
        bench.vote(1);
        (0..5).for_each(|_| _ = bench.resend());
        bench.vote(2);
        bench.resend();
        bench
    }

    /// Returns the numbers of the transactions for which the step sends a prepare.
    fn step(&mut self, input: InputOf<Hosted>) -> Vec<u64> {
        let (sent, notices) = step(&mut self.host, input, self.now);
        self.notices.extend(notices);
        let prepares = sent.into_iter().filter(|(_, message)| matches!(message, Message::Prepare { .. }));
        prepares.map(|(_, message)| message.tx().number).collect()
    }

    fn begin(&mut self, id: u64, nodes: &[NodeId]) -> Vec<u64> {
        self.step(Input::Request(Request::Coordinator(begin(id, nodes))))
    }

    fn receive(&mut self, message: Message<Work>) -> Vec<u64> {
        self.step(Input::Message { from: A, message })
    }

    fn vote(&mut self, number: u64) -> Vec<u64> {
        self.receive(Message::Vote { tx: tx(number), vote: Vote::Yes })
    }

    fn tick(&mut self) -> Vec<u64> {
        self.step(Input::Timer(Timer::Tick))
    }

    fn resend(&mut self) -> Vec<u64> {
        self.step(Input::Timer(Timer::Main(hidden::coordinator::Timer::Resend)))
    }
}

#[test]
fn a_prepare_behind_a_moving_backlog_is_not_retransmitted() {
    let mut bench = Bench::new();
    (1..=4).for_each(|id| _ = bench.begin(id, &[A]));
    bench.resend();
    bench.vote(1);
    (5..=6).for_each(|id| _ = bench.begin(id, &[A]));
    assert!(bench.resend().is_empty());
    bench.vote(5);
    assert_eq!(bench.resend(), [2, 3, 4], "only the overtaken prepares may be lost");
}

#[test]
fn a_resource_that_stays_silent_gets_one_copy_in_a_period() {
    let mut bench = Bench::new();
    (1..=3).for_each(|id| _ = bench.begin(id, &[A]));
    bench.resend();
    (0..5).for_each(|_| assert_eq!(bench.resend(), [3]));
    bench.begin(4, &[A]);
    bench.vote(4);
    assert_eq!(bench.resend(), [1, 2, 3]);
}

/// The resource was down when the batch was sent, and answers the first copy after its restart.
#[test]
fn a_batch_that_was_lost_whole_is_retransmitted() {
    let mut bench = Bench::new();
    (1..=5).for_each(|id| _ = bench.begin(id, &[A]));
    bench.resend();
    assert_eq!(bench.resend(), [5]);
    bench.vote(5);
    assert_eq!(bench.resend(), [1, 2, 3, 4]);
}

#[test]
fn a_full_window_delays_only_the_transactions_of_its_link() {
    let mut bench = Bench::congested();
    assert!(bench.begin(11, &[A]).is_empty());
    assert_eq!(bench.begin(12, &[B]), [11]);
    assert_eq!(Vec::from_iter((3..=6).flat_map(|number| bench.vote(number))), [12]);
}

#[test]
fn a_transaction_that_waits_for_a_vote_timeout_is_refused() {
    let mut bench = Bench::congested();
    bench.begin(11, &[A]);
    bench.step(Input::Request(Request::Drain));
    assert_eq!(bench.notices.last(), Some(&Notice::Unfinished(11)));
    let refused = coordinator::Notice::Refused { id: RequestId(11), reason: Refusal::Full };
    let refused = Notice::Coordinator(refused);
    let timeout = config().vote_timeout.min;
    for waited in [timeout - Duration::from_nanos(1), timeout] {
        bench.now = Time::ZERO.after(waited);
        assert!(bench.tick().is_empty());
        assert_eq!(bench.notices.contains(&refused), waited == timeout);
    }
}

#[test]
fn one_queue_takes_at_most_a_quarter_of_the_transactions() {
    let mut config = Config::clone(&config());
    config.max_transactions = 40;
    let mut bench = Bench::congested_with(&Arc::new(config));
    bench.notices.clear();
    (11..=21).for_each(|id| _ = bench.begin(id, &[A]));
    let refused = coordinator::Notice::Refused { id: RequestId(21), reason: Refusal::Full };
    assert_eq!(bench.notices, [Notice::Coordinator(refused)]);
}

#[test]
fn a_resource_that_fails_does_not_keep_its_window_closed() {
    let mut bench = Bench::congested();
    (0..2).for_each(|_| _ = bench.resend());
    assert!(bench.begin(11, &[A]).is_empty());
    assert!(!bench.resend().contains(&11));
    assert!(bench.resend().contains(&11));
}

#[test]
fn a_prepare_that_waits_for_its_turn_counts_against_the_window() {
    let mut bench = Bench::congested();
    (11..=40).for_each(|id| _ = bench.begin(id, &[B, A]));
    // The window is its headroom, plus the nine prepares that `A` has answered recently.
    assert_eq!((3..=10).flat_map(|number| bench.vote(number)).count(), 10);
}

/// Two transactions begin in each second, and a round trip takes one step of 10 ms.
#[test]
fn a_light_load_with_losses_has_the_timers_of_a_plain_coordinator() {
    let mut random = Rand32::new(1);
    let mut host = Bench::new().host;
    let mut plain = Plain::new(Member { me: ME, config: config() }).unwrap();
    let mut replies = VecDeque::new();
    let mut losses = 0;
    for now in 0..30_000 {
        let mut inputs = Vec::from_iter(replies.drain(..));
        inputs.extend((random.rand_range(0..50) == 0).then(|| Input::Request(begin(now, &[A, B]))));
        inputs.extend((now % 125 == 0).then_some(Input::Timer(hidden::coordinator::Timer::Resend)));
        inputs.extend((now % 500 == 0).then_some(Input::Timer(hidden::coordinator::Timer::Votes)));
        if now % 120 == 0 {
            step(&mut host, Input::Timer(Timer::Tick), Time::ZERO);
        }
        for input in inputs {
            let (sent, _) = step(&mut host, for_host(input.clone()), Time::ZERO);
            assert!(sent == step(&mut plain, input, Time::ZERO).0, "the messages differ in step {now}");
            for (from, message) in sent {
                let message = match message {
                    Message::Prepare { tx, .. } => Message::Vote { tx, vote: Vote::Yes },
                    Message::Decision { tx, .. } => Message::Acknowledge { tx, heuristic_outcome: None },
                    _ => continue,
                };
                // The message and its reply are each lost with a probability of 5%.
                if random.rand_range(0..10) == 0 {
                    losses += 1;
                } else {
                    replies.push_back(Input::Message { from, message });
                }
            }
        }
    }
    assert!(losses > 200, "only {losses} losses");
}

fn for_host(input: InputOf<Plain>) -> InputOf<Hosted> {
    match input {
        Input::Request(request) => Input::Request(Request::Coordinator(request)),
        Input::Timer(timer) => Input::Timer(Timer::Main(timer)),
        Input::Message { from, message } => Input::Message { from, message },
        Input::Start | Input::Loaded { .. } => unreachable!("the test has no such input"),
    }
}
