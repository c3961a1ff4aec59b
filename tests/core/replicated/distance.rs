//! Followers whose reads are answered later than an election timeout.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use quorate::durable::{Identity, Image};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::node::{DiskSpace, StoreJob, WireAction, WireNode, WireOptions, WriteJob};
use quorate::raft;
use quorate::replicated::{Config, Member, Message, Notice, Operation, Replica, Request, Timer};
use quorate::time::Time;

use crate::bench::{Bench, ID, Item, List, item};

const READ_TIMER: Timer = Timer::Raft(raft::Timer::Read);
const TICK: Duration = Duration::from_millis(5);

#[test]
fn all_nodes_serve_at_a_round_trip_of_160_ms() {
    let mut sites = Sites::new(Duration::from_millis(160));
    sites.assert_all_serve();
}

#[test]
fn all_nodes_serve_in_a_loop_that_waits_for_slow_syncs() {
    let mut sites = Sites::new(Duration::ZERO);
    sites.sync = Duration::from_millis(100);
    sites.assert_all_serve();
}

#[test]
fn a_late_answer_serves_only_the_reads_of_its_batch() {
    let Bench { mut cluster, leader, follower, .. } = Bench::new(|_| {});
    let read = |id| Request::Read { id: RequestId(id), query: () };
    // The follower receives neither the answers nor the write.
    let answers = RefCell::new(Vec::new());
    let is_held = |_, to, message: &Message| {
        if matches!(message, Message::Raft(raft::Message::ReadIndexReply { .. })) {
            answers.borrow_mut().push(message.clone());
        }
        to == follower
    };
    cluster.request(follower, read(1));
    cluster.deliver_except(is_held);
    cluster.request(leader, Request::Write { id: ID, command: item(), number: None });
    cluster.deliver_except(is_held);
    cluster.expect_notice(leader, |notice| matches!(notice, Notice::Applied { .. }));
    cluster.request(follower, read(2));
    cluster.fire(follower, READ_TIMER);
    cluster.deliver_except(is_held);

    // The answer to the second copy arrives while the next batch is in flight.
    let answers = answers.take();
    assert_eq!(answers.len(), 2);
    cluster.take_notices(follower);
    for answer in answers {
        cluster.deliver_to(follower, leader, answer);
    }
    assert_eq!(cluster.take_notices(follower), [Notice::Answered { id: RequestId(1), answer: 0 }]);
    assert_eq!(cluster.machine(follower).raft().pending_reads(), 1);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.take_notices(follower), [Notice::Answered { id: RequestId(2), answer: 1 }]);
}

#[test]
fn a_follower_without_answers_forgets_the_reads_that_failed() {
    let mut bench = Bench::new(|config| config.request_timeout = config.retry_interval);
    let follower = bench.follower;
    let is_lost = |_, _, message: &Message| matches!(message, Message::Raft(raft::Message::ReadIndex { .. }));
    for _ in 0..5 {
        bench.cluster.request(follower, Request::Read { id: ID, query: () });
        let end = bench.cluster.now.after(Duration::from_secs(1));
        while bench.cluster.now < end {
            bench.cluster.deliver_except(is_lost);
            bench.cluster.expire_next();
        }
        bench.cluster.expect_notice(follower, |notice| matches!(notice, Notice::Failed { .. }));
        assert_eq!(bench.cluster.machine(follower).raft().pending_reads(), 1, "the batch in flight");
    }
    assert_eq!(bench.read(follower), Ok(0));
}

#[test]
fn the_first_write_of_a_follower_outlasts_a_repeated_batch() {
    let Bench { mut cluster, follower, .. } = Bench::new(|_| {});
    // The follower has not caught up yet, as after a refusal of that read.
    cluster.restart(follower);
    quorate_core::internal::replicated::defer_catching_up(&mut cluster.node_mut(follower).machine);
    cluster.advance(Duration::from_secs(1));
    let is_lost = |_, _, message: &Message| matches!(message, Message::Raft(raft::Message::ReadIndex { .. }));
    cluster.request(follower, Request::Read { id: RequestId(1), query: () });
    cluster.deliver_except(is_lost);
    // The write begins with a read of its own, which waits behind the batch.
    cluster.request(follower, Request::Write { id: RequestId(2), command: item(), number: None });
    assert_eq!(cluster.machine(follower).raft().pending_reads(), 2);
    cluster.fire(follower, READ_TIMER);
    cluster.advance(Duration::from_secs(1));
    cluster.expect_notice(follower, |notice| matches!(notice, Notice::Applied { .. }));
}

const SPACE: DiskSpace = DiskSpace { used_bytes: Some(0), free_bytes: Some(1 << 40) };

/// Three nodes with the default settings. Each has a loop that does nothing else while its disk syncs.
struct Sites {
    sites: Vec<Site>,
    now: Time,
    round_trip: Duration,
    sync: Duration,
    answers: usize,
}

struct Site {
    node: WireNode<Replica<List>>,
    /// The job of the running sync, and its end.
    syncing: Option<(WriteJob<raft::Cell, raft::Entry<Operation>>, Time)>,
    /// The packets for this node, each with its sender and its arrival.
    packets: VecDeque<(NodeId, Vec<u8>, Time)>,
    requests: Vec<Request<Item, ()>>,
}

impl Sites {
    /// Returns once the nodes have had the time for an election.
    fn new(round_trip: Duration) -> Self {
        let cluster = ClusterId(1);
        let voters = [0, 1, 2].map(NodeId);
        let start = |me: NodeId| {
            let options = WireOptions::with_seed(Identity { cluster, node: me }, 1200, me.0 + 1);
            let member = Member { me, config: Config::new(raft::Config::new(cluster, voters)).into() };
            let node = WireNode::recover(options, member, &Image::default(), 0).unwrap();
            Site { node, syncing: None, packets: VecDeque::new(), requests: Vec::new() }
        };
        let sites = voters.map(start).into();
        let mut sites = Self { sites, now: Time::ZERO, round_trip, sync: TICK, answers: 0 };
        sites.run(Duration::from_secs(5));
        sites
    }

    /// Each node gets ten writes and ten reads a second.
    fn assert_all_serve(&mut self) {
        // The load outlasts `request_timeout`, so no request is saved by the calm after it.
        const ROUNDS: usize = 100;
        for _ in 0..ROUNDS {
            for site in &mut self.sites {
                site.requests.push(Request::Write { id: ID, command: item(), number: None });
                site.requests.push(Request::Read { id: ID, query: () });
            }
            self.run(Duration::from_millis(100));
        }
        self.run(Duration::from_secs(6));
        assert_eq!(self.answers, 2 * ROUNDS * self.sites.len());
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        while self.now < end {
            self.now = self.now.after(TICK);
            (0..self.sites.len()).for_each(|at| self.poll(at));
        }
    }

    /// Takes new inputs only once the node has no action left.
    fn poll(&mut self, at: usize) {
        let now = self.now;
        loop {
            let site = &mut self.sites[at];
            if let Some((job, _)) = site.syncing.take_if(|(_, end)| *end <= now) {
                site.node.done(job.finish(Ok::<_, ()>(SPACE)).unwrap(), now);
            }
            if site.syncing.is_some() {
                return;
            }
            match site.node.poll(now) {
                Some(WireAction::Store(StoreJob::Write(job))) => {
                    site.syncing = Some((job, now.after(self.sync)));
                }
                Some(WireAction::Store(StoreJob::Measure(job))) => site.node.done(job.finish(SPACE), now),
                Some(WireAction::Store(StoreJob::Claim(job))) => {
                    site.node.done(job.finish(Ok::<_, ()>(())).unwrap(), now);
                }
                Some(WireAction::Send { to, packet, .. }) => {
                    let receiver = &mut self.sites[usize::try_from(to.0).unwrap()];
                    receiver.packets.push_back((NodeId(at as u64), packet, now.after(self.round_trip / 2)));
                }
                Some(WireAction::Notify(Notice::Failed { error, .. })) => panic!("at node {at}: {error}"),
                Some(WireAction::Notify(notice)) => self.answers += usize::from(notice.request().is_some()),
                Some(WireAction::Store(StoreJob::Load(_)) | WireAction::Warn(_)) => {
                    panic!("all entries are cached, and fit into a packet")
                }
                None if site.take_inputs(now) => {}
                None => return,
            }
        }
    }
}

impl Site {
    /// Returns whether there were any.
    fn take_inputs(&mut self, now: Time) -> bool {
        let arrived = self.packets.partition_point(|(.., arrival)| *arrival <= now);
        let has_inputs = arrived > 0 || !self.requests.is_empty();
        for (from, packet, _) in self.packets.drain(..arrived) {
            self.node.receive(from, &packet, now);
        }
        self.requests.drain(..).for_each(|request| self.node.request(request, now));
        has_inputs
    }
}
