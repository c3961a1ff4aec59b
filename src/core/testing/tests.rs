use core::time::Duration;

use super::{Cluster, Node, Random};
use crate::durable::{DurableState, Image, Record, Recover, RecoverError};
use crate::id::{CellId, NodeId};
use crate::machine::{Context, Input, InputOf, Machine};
use crate::time::{Delay, Time};

const SUM: CellId = CellId(0);
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

/// A test machine that adds up numbers. A second later it sends the sum to the next node, which adds it to
/// its own.
#[derive(Clone, Debug)]
struct Adder {
    me: NodeId,
    sum: u64,
}

impl Machine for Adder {
    type Config = NodeId;
    type Message = u64;
    type Timer = ();
    type Request = u64;
    type Cell = u64;
    type Entry = ();
    type Notice = u64;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request(by) | Input::Message { message: by, .. } => {
                self.sum += by;
                cx.persist(Record::Put { cell: SUM, value: self.sum });
                cx.notify(self.sum);
                if matches!(input, Input::Request(_)) {
                    cx.set_timer((), Delay::exactly(Duration::from_secs(1)));
                }
            }
            Input::Timer(()) => cx.send(NodeId(self.me.0 + 1), self.sum),
            Input::Start | Input::Loaded { .. } => {}
        }
    }
}

impl Recover for Adder {
    fn recover(
        me: NodeId,
        stored: &(impl DurableState<u64, ()> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self { me, sum: stored.cell(SUM)?.unwrap_or(0) })
    }

    fn check_durable_state(&self, image: &Image<u64, ()>) -> Result<(), &'static str> {
        if image.get(SUM).copied().unwrap_or(0) == self.sum { Ok(()) } else { Err("the sums differ") }
    }
}

fn cluster() -> Cluster<Adder> {
    let mut cluster = Cluster::new(1);
    cluster.add(ONE, ONE);
    cluster.add(TWO, TWO);
    cluster
}

#[test]
fn a_timer_expires_when_it_is_due_and_its_message_arrives() {
    let mut cluster = cluster();
    cluster.request(ONE, 5);
    cluster.advance(Duration::from_millis(999));
    assert_eq!(cluster.machine(TWO).sum, 0);
    cluster.advance(Duration::from_millis(1));
    assert_eq!(cluster.machine(TWO).sum, 5);
    assert!(!cluster.expire_next(), "no timer is left");
}

#[test]
fn a_restarting_clock_begins_at_zero_and_timers_follow_it() {
    const SECOND: Duration = Duration::from_secs(1);
    for (mut cluster, seconds) in [(cluster(), 7), (cluster().with_restarting_clocks(), 2)] {
        cluster.advance(5 * SECOND);
        cluster.restart(ONE);
        cluster.advance(2 * SECOND);
        cluster.request(ONE, 5);
        assert_eq!(cluster.node(ONE).now, Time::ZERO.after(seconds * SECOND));
        assert_eq!(cluster.clock(TWO), Time::ZERO.after(7 * SECOND));
        cluster.advance(Duration::from_millis(999));
        assert_eq!(cluster.machine(TWO).sum, 0);
        cluster.advance(Duration::from_millis(1));
        assert_eq!(cluster.machine(TWO).sum, 5);
    }
}

#[test]
#[should_panic(expected = "n1: () cannot expire: it is not set")]
fn a_timer_that_is_not_set_cannot_expire() {
    let mut cluster = cluster();
    cluster.request(ONE, 5);
    cluster.fire(ONE, ());
    cluster.fire(ONE, ());
}

#[test]
#[should_panic(expected = "5 was taken before; new are [6]")]
fn a_notice_that_was_taken_cannot_be_expected_again() {
    let mut cluster = cluster();
    cluster.request(ONE, 5);
    cluster.request(ONE, 1);
    cluster.expect_notice(ONE, |sum| *sum == 5);
    cluster.expect_notice(ONE, |sum| *sum == 5);
}

#[test]
fn a_crash_keeps_a_prefix_of_the_pending_records() {
    for (keep, sum) in [(0, 0), (1, 1), (2, 3), (9, 6)] {
        let mut cluster = cluster();
        cluster.node_mut(ONE).disk_works = false;
        [1, 2, 3].into_iter().for_each(|by| cluster.request(ONE, by));
        cluster.crash(ONE, keep);
        cluster.request(ONE, 100);
        cluster.restart(ONE);
        assert_eq!((cluster.machine(ONE).sum, cluster.take_notices(ONE).len()), (sum, 0));
    }
}

#[test]
fn a_node_crashes_in_the_middle_of_a_step() {
    for (effects, sum, notices) in [(0, 0, 0), (1, 5, 0), (2, 5, 1)] {
        let mut cluster = cluster();
        cluster.node_mut(ONE).crash_after = Some(effects);
        cluster.request(ONE, 5);
        assert_eq!(cluster.node(ONE).is_up(), effects == 2);
        cluster.restart(ONE);
        assert_eq!((cluster.machine(ONE).sum, cluster.take_notices(ONE).len()), (sum, notices));
    }
}

#[test]
fn messages_do_not_cross_a_partition() {
    let mut cluster = cluster();
    for (is_split, sum) in [(true, 0), (false, 10)] {
        cluster.network.heal();
        if is_split {
            cluster.network.partition([ONE]);
        }
        cluster.request(ONE, 5);
        cluster.fire(ONE, ());
        cluster.deliver_all();
        assert_eq!(cluster.machine(TWO).sum, sum);
    }
}

#[test]
fn random_numbers_are_the_same_in_every_run() {
    let draw = |random: &Random| {
        let mut random = random.clone();
        [random.draw(), random.draw(), random.draw()]
    };
    assert_eq!(draw(&Random::Script([5, 6].into())), [5, 6, 0]);
    assert_eq!(draw(&Random::Seeded(1)), draw(&Random::Seeded(1)));
    assert_ne!(draw(&Random::Seeded(1)), draw(&Random::Seeded(2)));
}

#[test]
#[should_panic(expected = "n1: the machine and its disk differ: the sums differ")]
fn a_machine_that_differs_from_its_disk_fails_the_test() {
    let mut node = Node::<Adder>::new(ONE, ONE);
    node.machine.sum = 1;
    node.carry_out_next();
}

#[test]
#[should_panic(expected = "n1: an invariant is violated: the sum has grown")]
fn a_false_invariant_fails_the_test() {
    let is_zero = |adder: &Adder| if adder.sum == 0 { Ok(()) } else { Err("the sum has grown") };
    Node::<Adder>::new(ONE, ONE).with_check(is_zero).feed(Input::Request(1));
}
