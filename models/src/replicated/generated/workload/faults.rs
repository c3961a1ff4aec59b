//! A cluster in virtual time, whose messages, syncs and loads each take their own time. Every step is judged.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::durable::Recover;
use quorate::id::{NodeId, RequestId};
use quorate::internal::replicated::Vitals;
use quorate::machine::{Input, InputOf, Machine};
use quorate::raft::{self, Index};
use quorate::replicated::{Member, Message, Timer};
use quorate::testing::{Cluster, Node};
use quorate::time::Time;
use quorate_check::simulate::to_u32;

use super::super::disk::promises::{PROMISES, Promises};
use super::consensus::{Consensus, Moment};
use super::elections::Elections;
use super::health::Monitor;
use super::replication::Replication;
use super::step::Step;
use super::tally::Copying;
use super::verdicts::Verdicts;
use super::{Dice, NODES, Notice, Raft, Replica, Request, ms, options};
use crate::generated::inputs::record;

pub(super) struct Fixture {
    pub(super) cluster: Cluster<Replica>,
    pub(super) dice: Dice,
    pub(super) consensus: Consensus,
    judges: BTreeMap<NodeId, Judges>,
    promises: BTreeMap<NodeId, Promises>,
    pub(super) verdicts: Verdicts,
    /// A founder with an earlier release. It is upgraded at one of its restarts.
    pub(super) outdated: Option<(NodeId, u32)>,
    founders: Vec<NodeId>,
    /// By their time, and then in the order of their creation.
    events: BTreeMap<(Time, u64), (NodeId, Event)>,
    event_count: u64,
    steps: u64,
    /// The fault of a node, and its end.
    faults: BTreeMap<NodeId, (Fault, Time)>,
    is_lossy: bool,
    /// Whether one node at a time fails for longer than sessions and logs last, but not for as long as its requests wait.
    has_long_outages: bool,
}

/// The judges of one run of a node.
struct Judges {
    elections: Elections,
    replication: Replication,
    /// Health takes as long as the step itself, so only some runs publish it.
    monitor: Option<Monitor>,
    /// The end of the last fault that has delayed its disk.
    hangs_until: Time,
}

/// What has caused a step.
#[derive(Clone, Copy)]
enum Trigger<'a> {
    Arrival(&'a Packet),
    Expiry(Timer),
    OutdatedLoad,
    Other,
}

enum Event {
    Arrival(Box<Packet>),
    Loaded(Box<InputOf<Replica>>),
    Sync,
    Repair,
}

#[derive(Clone)]
struct Packet {
    from: NodeId,
    message: Message,
    sent: Moment,
    /// When the message was sent that has caused this one.
    asked: Moment,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Isolated,
    /// The node receives nothing.
    Deaf,
    /// The node receives only urgent messages, so it knows its leader and falls behind.
    Congested,
    /// Messages to the node take this much longer.
    Late(Duration),
    /// What the node forwards arrives only after the fault.
    LateForwards,
    HungWrites,
    HungLoads,
    /// Entries wait for the copy of a snapshot. Meanwhile the node is deaf for a time, so a snapshot may overtake them.
    HungCopy,
    FullDisk,
    Down,
    /// The node crashes within a sync.
    TornWrite,
}

impl Fixture {
    pub(super) fn new(mut dice: Dice) -> Self {
        let founders: &[u64] = dice.pick(&[&[2, 3, 5][..], &[2, 3, 5], &[3, 4, 5], &[1, 2, 3, 4, 5], &[3]]);
        let founders: Vec<_> = founders.iter().copied().map(NodeId).collect();
        let mut fixture = Self {
            cluster: Cluster::new(to_u32(dice.below(1 << 32))),
            outdated: dice.one_in(3).then(|| (dice.pick(&founders), dice.pick(&[0, 1, 2]))),
            has_long_outages: dice.one_in(3),
            dice,
            consensus: Consensus::default(),
            judges: BTreeMap::new(),
            promises: BTreeMap::new(),
            verdicts: Verdicts::default(),
            founders,
            events: BTreeMap::new(),
            event_count: 0,
            steps: 1,
            faults: BTreeMap::new(),
            is_lossy: false,
        };
        for id in NODES {
            let mut node = Node::new(id, fixture.member(id));
            node.recovers_each_prefix = false;
            node.loads_wait = true;
            fixture.cluster.add_node(node);
            fixture.cluster.node_mut(id).disk_works = false;
            fixture.begin_run(id);
            fixture.end_step(id, Trigger::Other);
        }
        fixture.run_for(ms(300));
        fixture.is_lossy = true;
        fixture
    }

    /// The running leader with the latest term.
    pub(super) fn leader(&self) -> Option<&Raft> {
        let running = self.cluster.nodes.values().filter(|node| node.is_up()).map(|node| node.machine.raft());
        running.filter(|raft| raft.is_leader()).max_by_key(|raft| raft.term())
    }

    pub(super) fn vitals(&self, node: NodeId) -> Option<&Vitals> {
        self.judges[&node].monitor.as_ref().map(|monitor| &monitor.vitals)
    }

    /// Sends a request that has an answer.
    pub(super) fn ask(&mut self, node: NodeId, id: RequestId, request: Request) {
        self.verdicts.on_request(node, id, request.clone(), self.moment());
        self.send(node, request);
    }

    pub(super) fn send(&mut self, node: NodeId, request: Request) {
        self.step(node, Input::Request(request));
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.cluster.now.after(duration);
        loop {
            let timers = self.cluster.nodes.values().filter_map(|it| Some((it.ledger.next_due()?, it.id())));
            let timer = timers.min().filter(|(due, _)| *due <= end);
            let limit = timer.map_or(end, |(due, _)| due);
            if let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= limit) {
                let ((due, _), (node, event)) = first.remove_entry();
                self.cluster.now = due;
                self.handle(node, event);
            } else if let Some((due, node)) = timer {
                self.cluster.now = due;
                self.cluster.node_mut(node).now = due;
                let timer = self.cluster.node(node).due_timer().expect("a timer is due");
                self.cluster.fire(node, timer);
                self.end_step(node, Trigger::Expiry(timer));
            } else {
                self.cluster.now = end;
                return;
            }
        }
    }

    fn handle(&mut self, node: NodeId, event: Event) {
        match event {
            Event::Repair => self.repair(node),
            _ if !self.cluster.node(node).is_up() => {}
            Event::Sync => self.sync(node),
            Event::Loaded(input) if self.is_outdated(node, &input) => {
                self.cluster.step(node, *input);
                self.end_step(node, Trigger::OutdatedLoad);
            }
            Event::Loaded(input) => self.step(node, *input),
            Event::Arrival(packet) if self.cluster.network.is_connected(packet.from, node) => {
                let leader = self.cluster.machine(node).raft().leader();
                self.cluster.network.push_back((packet.from, node, packet.message.clone()));
                self.cluster.deliver_one();
                let is_admitted = self.cluster.delivered.pop().is_some();
                if is_admitted && let Some(Judges { monitor: Some(monitor), .. }) = self.judges.get_mut(&node)
                {
                    monitor.on_message(packet.from, &packet.message, leader, self.cluster.now);
                }
                self.end_step(node, if is_admitted { Trigger::Arrival(&packet) } else { Trigger::Other });
            }
            Event::Arrival(_) => {}
        }
    }

    /// Whether the disk has replaced the first entry of a load since it was read.
    fn is_outdated(&self, node: NodeId, input: &InputOf<Replica>) -> bool {
        let Input::Loaded { log, from, entries } = input else { return false };
        let stored = self.cluster.disk(node).range(*log, *from..=*from).next();
        stored.zip(entries.first()).is_some_and(|(stored, loaded)| stored != loaded)
    }

    fn begin_run(&mut self, id: NodeId) {
        let replica = self.cluster.machine(id);
        let now = self.cluster.now;
        let committed = self.moment().commit;
        let judges = Judges {
            elections: Elections::new(replica.raft(), now),
            replication: Replication::default(),
            monitor: self.dice.one_in(2).then(|| Monitor::new(replica, committed, now)),
            hangs_until: Time::ZERO,
        };
        self.judges.insert(id, judges);
        self.verdicts.on_start(id, self.moment());
    }

    fn step(&mut self, node: NodeId, input: InputOf<Replica>) {
        if self.cluster.node(node).is_up() {
            if let Input::Request(request) = &input {
                record(request);
            }
            self.cluster.step(node, input);
            self.end_step(node, Trigger::Other);
        }
    }

    /// Judges the step that `id` has taken, and schedules its effects.
    fn end_step(&mut self, id: NodeId, trigger: Trigger<'_>) {
        let now = self.moment();
        self.steps += 1;
        let received = if let Trigger::Arrival(packet) = trigger { Some(packet) } else { None };
        let mut notices = self.cluster.take_notices(id);
        if matches!(trigger, Trigger::OutdatedLoad) {
            // The one rejection that `Rejection::UnexpectedLoad` permits on an intact disk.
            let rejection = raft::Notice::Rejected { from: id, reason: raft::Rejection::UnexpectedLoad };
            notices.retain(|notice| !matches!(notice, Notice::Raft(it) if *it == rejection));
        }
        let sent: Vec<_> = self.cluster.network.drain(..).collect();
        let step = Step {
            node: self.cluster.node(id),
            received: received.map(|packet| (packet.from, &packet.message)),
            expired: if let Trigger::Expiry(timer) = trigger { Some(timer) } else { None },
            sent: &sent,
            has_answered: notices.iter().any(|notice| notice.request().is_some()),
            now: now.time,
        };
        let hang = self.time_left(id, Fault::HungWrites) + self.time_left(id, Fault::HungLoads);
        let judges = self.judges.get_mut(&id).expect("a started node");
        if !hang.is_zero() {
            // The delayed sync or load itself takes a few milliseconds.
            judges.hangs_until = now.time.after(hang + ms(4));
        }
        judges.elections.on_step(&step, now.time <= judges.hangs_until);
        judges.replication.on_step(&step);
        if let Some(monitor) = &mut judges.monitor {
            monitor.on_step(&step.node.machine, &notices, now.time);
        }

        let replica = self.cluster.machine(id);
        let mut of_raft = None;
        if let Some(Packet { from, message: Message::Raft(message), asked, .. }) = received {
            self.consensus.on_received(replica.raft(), *from, message, *asked);
            of_raft = Some(message);
        }
        self.consensus.on_step(replica.raft(), of_raft, now.time);
        // The committed entries must include those of this step, which may have removed a member.
        if let Some(monitor) = &judges.monitor
            && self.steps.is_multiple_of(16)
        {
            monitor.check_reader(replica, &self.consensus.committed, &mut self.dice);
        }
        self.verdicts.on_step(replica, notices, &self.consensus, now.time);

        for (from, to, message) in sent {
            self.promises.entry(id).or_default().on_sent(self.cluster.machine(id).raft(), to, &message);
            if let Message::Raft(message) = &message {
                self.consensus.on_sent(self.cluster.machine(id).raft(), to, message, now);
            }
            self.transmit(to, Packet { from, message, sent: now, asked: received.map_or(now, |it| it.sent) });
        }
        self.schedule_disk(id);
    }

    fn schedule_disk(&mut self, id: NodeId) {
        for (log, from, upto) in std::mem::take(&mut self.cluster.node_mut(id).loads) {
            let most = self.dice.pick(&[1, 4, usize::MAX]);
            let entries = self.cluster.disk(id).range(log, from..=upto).take(most).cloned().collect();
            let loaded = Event::Loaded(Box::new(Input::Loaded { log, from, entries }));
            self.schedule(id, self.time_left(id, Fault::HungLoads) + ms(1), loaded);
        }
        let is_sync = |(node, event): &(NodeId, Event)| *node == id && matches!(event, Event::Sync);
        if self.cluster.node(id).ledger.has_pending() && !self.events.values().any(is_sync) {
            let delay = self.time_left(id, Fault::HungWrites) + ms(self.dice.below(4));
            self.schedule(id, delay, Event::Sync);
        }
    }

    fn sync(&mut self, id: NodeId) {
        while let Some(record) = self.cluster.node_mut(id).write_next() {
            self.consensus.on_durable(id, record);
            if self.fault(id) == Some(Fault::TornWrite) && self.dice.one_in(6) {
                return self.restart(id);
            }
        }
        let replica = self.cluster.machine(id);
        if self.dice.one_in(4) {
            replica.check().unwrap();
            self.consensus.check_log(replica.raft());
        } else if self.dice.one_in(16) {
            replica.check_durable_state(self.cluster.disk(id)).unwrap();
        }
        self.cluster.node_mut(id).now = self.cluster.now;
        self.cluster.carry_out(id);
        self.end_step(id, Trigger::Other);
    }

    fn schedule(&mut self, node: NodeId, delay: Duration, event: Event) {
        self.event_count += 1;
        self.events.insert((self.cluster.now.after(delay), self.event_count), (node, event));
    }

    const fn moment(&self) -> Moment {
        Moment {
            step: self.steps,
            time: self.cluster.now,
            commit: Index(self.consensus.committed.len() as u64),
        }
    }
}

/// Faults.
impl Fixture {
    /// Sometimes selects the node for the next fault, often the leader.
    pub(super) fn next_victim(&mut self) -> Option<NodeId> {
        let any = self.dice.pick(&NODES);
        let leader = self.leader().map_or(any, Raft::id);
        let id = self.dice.pick(&[leader, any, any]);
        let most = if self.has_long_outages { 1 } else { 2 };
        (self.dice.one_in(6) && self.faults.len() < most && !self.faults.contains_key(&id)).then_some(id)
    }

    pub(super) fn disturb(&mut self, id: NodeId) {
        use Fault::{
            Congested, Deaf, Down, FullDisk, HungCopy, HungLoads, HungWrites, Isolated, Late, LateForwards,
            TornWrite,
        };

        let (fault, duration) = if self.has_long_outages {
            (self.dice.pick(&[Deaf, Deaf, Congested, LateForwards, HungCopy]), ms(900))
        } else {
            // A node that restarts loads its snapshot and its log during the fault.
            if self.dice.one_in(4) {
                self.restart(id);
            }
            let late = Late(ms(self.dice.pick(&[30, 100, 350])));
            let kinds = [
                Isolated, Deaf, Congested, late, late, HungWrites, HungLoads, HungCopy, FullDisk, Down,
                TornWrite,
            ];
            (self.dice.pick(&kinds), ms(self.dice.pick(&[30, 250, 500, 900])))
        };
        self.faults.insert(id, (fault, self.cluster.now.after(duration)));
        self.schedule(id, duration, Event::Repair);
        match fault {
            Down => self.cluster.crash(id, 0),
            HungCopy => self.cluster.machine(id).state().copying.set(Copying::Slow),
            FullDisk => self.send(id, Request::DiskSpace { used_bytes: 1 << 16, free_bytes: 100 }),
            _ => {}
        }
    }

    /// Waits for the end of all faults.
    pub(super) fn heal(&mut self) {
        self.is_lossy = false;
        while !self.faults.is_empty() {
            self.run_for(ms(100));
        }
    }

    fn repair(&mut self, id: NodeId) {
        match self.faults.remove(&id).unwrap().0 {
            Fault::Down => self.restart(id),
            Fault::HungCopy => self.cluster.machine(id).state().copying.set(Copying::Quick),
            Fault::FullDisk => self.send(id, Request::DiskSpace { used_bytes: 1 << 16, free_bytes: 1 << 40 }),
            _ => {}
        }
    }

    fn restart(&mut self, id: NodeId) {
        self.events
            .retain(|_, (node, event)| *node != id || matches!(event, Event::Arrival(_) | Event::Repair));
        self.outdated.take_if(|(node, _)| *node == id && self.dice.one_in(2));
        let member = self.member(id);
        let node = self.cluster.node_mut(id);
        node.config = member;
        node.restart();
        node.disk_works = false;
        self.consensus.check_log(node.machine.raft());
        assert!(self.promises.entry(id).or_default().are_kept_by(node.machine.raft()), "{PROMISES}");
        self.consensus.on_restart(id);
        self.begin_run(id);
        self.step(id, Input::Start);
    }

    fn member(&mut self, me: NodeId) -> Member {
        let mut config = options::config(me, &self.founders, &mut self.dice);
        if self.has_long_outages {
            config.request_timeout = ms(2000);
            config.clock_interval = ms(150);
            config.sessions.timeout_ms = self.dice.pick(&[300, 1000]);
            config.compact_after_bytes = 200;
            config.raft.trailing_entries = 0;
            config.raft.pre_vote = true;
            config.raft.check_quorum = true;
        }
        if let Some((_, level)) = self.outdated.filter(|(node, _)| *node == me) {
            config.max_level = level;
            config.max_version = 0;
        }
        Member { me, config: config.into() }
    }

    fn transmit(&mut self, to: NodeId, packet: Packet) {
        let is_urgent = Replica::is_urgent(&packet.message);
        let delay = match (self.fault(packet.from), self.fault(to)) {
            (Some(Fault::Isolated), _) | (_, Some(Fault::Isolated | Fault::Deaf)) => return,
            (_, Some(Fault::Congested)) if !is_urgent => return,
            _ if (ms(250)..ms(600)).contains(&self.time_left(to, Fault::HungCopy)) => return,
            (Some(Fault::LateForwards), _) if matches!(packet.message, Message::Forward(_)) => {
                self.time_left(packet.from, Fault::LateForwards)
            }
            (_, Some(Fault::Late(delay))) => delay,
            _ => ms(self.dice.pick(&[1, 1, 1, 1, 1, 3])),
        };
        // A copy may arrive in a later round, term or process.
        if self.is_lossy && self.dice.one_in(16) {
            let delay = ms(self.dice.pick(&[5, 60, 250, 1000]));
            self.schedule(to, delay, Event::Arrival(Box::new(packet.clone())));
        }
        if !self.is_lossy || !self.dice.one_in(50) {
            self.schedule(to, delay, Event::Arrival(Box::new(packet)));
        }
    }

    fn fault(&self, id: NodeId) -> Option<Fault> {
        self.faults.get(&id).map(|(fault, _)| *fault)
    }

    fn time_left(&self, id: NodeId, wanted: Fault) -> Duration {
        let active = self.faults.get(&id).filter(|(fault, _)| *fault == wanted);
        active.map_or(Duration::ZERO, |(_, end)| end.since(self.cluster.now))
    }
}
