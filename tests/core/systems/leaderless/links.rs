//! Three members under a continuous load, on links with a bandwidth, a latency and losses.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::leaderless::{Config, Error, Notice, Request};
use quorate::testing::Cluster;
use quorate::time::Time;
use quorate_core::internal::hidden::leaderless::{Body, Message};

use crate::fixture::{A, B, C, Fixture, Member};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The resolution of the virtual time.
const TICK: Duration = Duration::from_millis(10);
const KEYS: u64 = 8;
const HEADER_BYTES: usize = 20;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub(crate) value_bytes: usize,
    /// The time that one byte occupies a link.
    pub(crate) byte: Duration,
    pub(crate) latency: Duration,
    pub(crate) loss_percent: u64,
    /// The time between two fsyncs, or zero if they take no time.
    pub(crate) sync: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    Get,
    Put,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) latency: Duration,
    pub(crate) result: Result<(), Error>,
}

#[derive(Default)]
struct Link {
    busy_until: Time,
    arrivals: VecDeque<(Time, Message<u64, String>)>,
}

pub(crate) struct Traffic {
    pub(crate) cluster: Cluster<Member>,
    pub(crate) conditions: Conditions,
    /// How many messages with a value have been sent.
    pub(crate) values_sent: usize,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// When each request began. Its id is its index.
    began: Vec<Time>,
    next_sync: Time,
    random: u64,
}

impl Traffic {
    /// A cluster in which each key has a value.
    pub(crate) fn new(conditions: Conditions, change: impl FnOnce(&mut Config)) -> Self {
        let mut fixture = Fixture::new(3, |config| {
            // The cluster checks the whole log after each step, so keep it short.
            config.set_log_slack_bytes(0);
            change(config);
        });
        for key in 0..KEYS {
            fixture.write(A, key, Some(&"x".repeat(conditions.value_bytes))).unwrap();
        }
        Self {
            cluster: fixture.cluster,
            conditions,
            values_sent: 0,
            links: BTreeMap::new(),
            began: Vec::new(),
            next_sync: Time::ZERO,
            random: 1,
        }
    }

    /// Makes `per_second` evenly spaced requests at A. Returns the answers that arrive meanwhile, which
    /// includes those to earlier requests.
    pub(crate) fn offer(&mut self, access: Access, per_second: u32, duration: Duration) -> Vec<Answer> {
        let end = self.cluster.now.after(duration);
        let mut next_request = self.cluster.now;
        let mut answers = Vec::new();
        while self.cluster.now < end {
            while per_second > 0 && next_request <= self.cluster.now {
                self.request(access);
                next_request = next_request.after(SECOND / per_second);
            }
            self.tick();
            let notices = self.cluster.take_notices(A);
            answers.extend(notices.into_iter().filter_map(|notice| self.answer(notice)));
        }
        answers
    }

    /// Like `offer`, and then waits until every request has its answer.
    pub(crate) fn finish(&mut self, access: Access, per_second: u32, duration: Duration) -> Vec<Answer> {
        let mut answers = self.offer(access, per_second, duration);
        answers.extend(self.offer(access, 0, 7 * SECOND));
        answers
    }

    pub(crate) fn request(&mut self, access: Access) {
        let id = RequestId(self.began.len() as u64);
        let key = id.0 % KEYS;
        self.began.push(self.cluster.now);
        let request = match access {
            Access::Get => Request::Get { id, key },
            Access::Put => Request::Put { id, key, value: "x".repeat(self.conditions.value_bytes) },
        };
        self.cluster.request(A, request);
    }

    fn answer(&self, notice: Notice<String>) -> Option<Answer> {
        let (id, result) = match notice {
            Notice::Read { id, result } => (id, result.map(drop)),
            Notice::Written { id, result } => (id, result),
            _ => return None,
        };
        let began = self.began[usize::try_from(id.0).unwrap()];
        Some(Answer { latency: self.cluster.now.since(began), result })
    }

    fn tick(&mut self) {
        while let Some((from, to, message)) = self.cluster.network.next_arrival() {
            self.transmit(from, to, message);
        }
        let now = self.cluster.now.after(TICK);
        self.cluster.now = now;
        let is_sync_due = now >= self.next_sync;
        if is_sync_due {
            self.next_sync = now.after(self.conditions.sync);
        }
        for node in [A, B, C] {
            self.cluster.node_mut(node).disk_works = is_sync_due;
            if self.cluster.node(node).ledger.has_pending() {
                self.cluster.carry_out(node);
            }
            self.cluster.node_mut(node).now = now;
            if let Some(timer) = self.cluster.node(node).due_timer() {
                self.cluster.fire(node, timer);
            }
        }
        for ((from, to), link) in &mut self.links {
            while link.arrivals.front().is_some_and(|(due, _)| *due <= now) {
                let (_, message) = link.arrivals.pop_front().unwrap();
                self.cluster.deliver_to(*to, *from, message);
            }
        }
        self.cluster.delivered.clear();
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, message: Message<u64, String>) {
        let has_value = matches!(message.body, Body::Write { .. } | Body::Value { .. });
        self.values_sent += usize::from(has_value);
        // Knuth's linear congruential generator.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        if from != to && (self.random >> 33) % 100 < self.conditions.loss_percent {
            return;
        }
        let bytes = HEADER_BYTES + if has_value { self.conditions.value_bytes } else { 0 };
        let link = self.links.entry((from, to)).or_default();
        let start = link.busy_until.max(self.cluster.now);
        link.busy_until = start.after(self.conditions.byte * u32::try_from(bytes).unwrap());
        link.arrivals.push_back((link.busy_until.after(self.conditions.latency), message));
    }
}
