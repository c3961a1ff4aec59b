//! The busy phase: many clients call a cluster in which only one node at a time, the *victim*, has faults.
//!
//! The other nodes keep committing, so the sessions reach their limit and markers are saved. Messages to the
//! victim are delayed, so what it learns is already outdated. It also restarts, and is cut off for long
//! enough to need a copy. In both cases it rebuilds its sessions from a snapshot while clients use them.

use quorate::id::NodeId;
use quorate::replicated::{Message, Request, SessionId};
use quorate::testing::Envelope;

use super::{Event, Outage, Simulation, command};

pub(super) const EVENTS: usize = 400;
/// The events until another victim is picked.
const EVENTS_PER_VICTIM: usize = 50;

impl Simulation {
    pub(super) fn serve_traffic(&mut self) {
        let mut sessions = Vec::new();
        for _ in 0..EVENTS / EVENTS_PER_VICTIM {
            let victim = self.pick(&self.fixture.cluster.ids());
            let mut delayed = Vec::new();
            let isolated_events = self.pick(&[0, 0, EVENTS_PER_VICTIM / 2]);
            for event in 0..EVENTS_PER_VICTIM {
                self.fixture.event(victim, Event::Isolate(event < isolated_events));
                self.busy_event(victim, &mut sessions);
                self.deliver_with_delay(victim, &mut delayed);
                self.fixture.check();
            }
            self.fixture.cluster.network.extend(delayed);
            self.pass_time();
        }
    }

    fn busy_event(&mut self, victim: NodeId, sessions: &mut Vec<SessionId>) {
        let node = self.pick(&self.fixture.cluster.ids());
        match self.dice.below(25) {
            0 => {
                let outage = self.pick(&[Outage::Kill, Outage::PowerCut]);
                self.restart(victim, outage);
            }
            1..6 => _ = self.fixture.cluster.expire_next(),
            6..10 => self.call(node),
            10..15 => {
                let id = self.fixture.next_id();
                self.fixture.event(victim, Event::Call(Request::Read { id, query: () }));
            }
            _ => self.use_sessions(node, sessions),
        }
    }

    /// Short-lived clients open a session, write in it and release it. Some come back to a session that they
    /// have released, which may have been evicted by then.
    fn use_sessions(&mut self, node: NodeId, sessions: &mut Vec<SessionId>) {
        let opened = self.judge().session.filter(|session| !sessions.contains(session));
        sessions.extend(opened);
        let id = self.fixture.next_id();
        let earlier = self.dice.recent(sessions, 6).filter(|_| self.dice.one_in(2));
        let Some(session) = opened.or(earlier) else {
            return self.fixture.event(node, Event::Call(Request::OpenSession { id }));
        };
        let number = Some(self.assign_number(id.0, session));
        self.fixture.event(node, Event::Call(Request::Write { id, command: command(id.0, 0), number }));
        if self.judge().may_refuse_attempts && !self.dice.one_in(4) {
            self.fixture.event(node, Event::Call(Request::ReleaseSession(session)));
        }
    }

    /// Delivers all messages but those to `victim`. Those wait in `delayed` for a few events, in order.
    fn deliver_with_delay(&mut self, victim: NodeId, delayed: &mut Vec<Envelope<Message>>) {
        let cluster = &mut self.fixture.cluster;
        if self.dice.one_in(3) {
            for envelope in delayed.drain(..) {
                cluster.network.push_front(envelope);
                cluster.deliver_one();
            }
        }
        let is_quiet = (0..100_000).any(|_| {
            delayed.extend(cluster.network.intercept(|_, to, _| to == victim));
            !cluster.deliver_one()
        });
        assert!(is_quiet, "the nodes do not come to rest");
    }
}
