//! The episodes of a machine on Raft. Each gets the leader of an idle group.

use std::time::Duration;

use quorate::Run as Bytes;
use quorate::durable::{Identity, Image, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::on_raft::Timer;
use quorate::internal::replicated::{Condition, Vitals, Watch};
use quorate::ledger;
use quorate::machine::Input;
use quorate::on_raft::{self, ChangeOf, ClientRequest, GroupClient, Managed, Message, Request};
use quorate::raft::{self, ChangeError, MemberChange, Refusal, Status};
use quorate::time::Time;

use super::notebook::{Line, Notebook, Order, Task};
use super::{CLIENT, COMMAND_BYTES, FIRST, Group, MACHINE, MESSAGE_BYTES, Notice};
use crate::commit::generated::process::{Output, Process, SECOND, TICK};
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

const ORDER: RequestId = RequestId(8);
const OTHER_ORDER: RequestId = RequestId(9);

pub(in super::super) const OPERATIONS: Generator = Generator {
    claim: "a machine on Raft answers only what is committed, within its limits and through each operation",
    must_reach: &["the level of a running group rises"],
    run: run_episodes,
};

pub(in super::super) const CLIENTS: Generator = Generator {
    claim: "a client of a group sees its current replicas as one node",
    must_reach: &[],
    run: run_client,
};

fn run_episodes(run: &mut Run) {
    let mut group = Group::new(run.dice());
    let first_level = group.level;
    let leader = group.rest();
    group.expect_write(leader);
    let mut episodes: [fn(&mut Group, NodeId); 16] = [
        Group::read,
        Group::overload,
        Group::overload,
        Group::overload,
        Group::write_odd_record,
        Group::upgrade,
        Group::upgrade,
        Group::transfer,
        Group::replace,
        Group::remove_needed_voter,
        Group::retire,
        Group::fail_recovery,
        Group::repair,
        Group::report_health,
        Group::depose,
        Group::disturb,
    ];
    group.dice.shuffle(&mut episodes);
    for episode in episodes.into_iter().chain([Group::poison as fn(&mut Group, NodeId)]) {
        run.count_events(1);
        let leader = group.rest();
        if group.level > first_level {
            run.reach("the level of a running group rises");
        }
        episode(&mut group, leader);
    }
}

fn write(line: Line) -> Task {
    Task::Write { lines: vec![line], adds_work: true }
}

fn line(bytes: usize) -> Line {
    Line { bytes, ..Line::default() }
}

/// The commands of a step: each takes as many records as fit.
fn count_commands(lines: &[Line]) -> usize {
    let mut commands: Vec<usize> = Vec::new();
    for line in lines {
        match commands.last_mut().filter(|bytes| **bytes + line.bytes <= COMMAND_BYTES) {
            Some(bytes) => *bytes += line.bytes,
            None => commands.push(line.bytes),
        }
    }
    commands.len()
}

/// The machine.
impl Group {
    fn follower(&mut self, leader: NodeId) -> NodeId {
        self.dice.pick(&Vec::from_iter(self.nodes().into_iter().filter(|node| *node != leader)))
    }

    fn is_answered(&self, id: u32) -> bool {
        self.replies().iter().any(|reply| reply.id == id)
    }

    #[track_caller]
    fn expect_write(&mut self, leader: NodeId) {
        let id = self.order(leader, write(line(20)));
        let is_answered = self.wait_until(SECOND, &|group| group.is_answered(id));
        assert!(is_answered, "an idle leader commits a write, but the notices are {:?}", self.notices);
    }

    fn read(&mut self, leader: NodeId) {
        self.expect_write(leader);
        let written = self.replies()[0];
        assert_eq!(written.level, self.level, "the machine runs at the active level");
        let last = self.replica(leader).raft().last();
        for task in [Task::Read, Task::Relay, Task::Recall, Task::Remind] {
            let id = self.order(leader, task.clone());
            self.wait(TICK);
            let reply = self.replies().pop().map(|reply| (reply.id, reply.length));
            assert_eq!(reply, Some((id, written.length)), "the reply to {task:?}");
        }
        assert_eq!(self.replica(leader).raft().last(), last, "a step without records appends nothing");
        let node = self.follower(leader);
        self.order(node, Task::Read);
        let refers =
            |it: &Notice| matches!(it, Notice::NotLeader { leader: Some(named), .. } if *named == leader);
        assert!(self.has_notice(node, &refers), "a follower names its leader");

        // The followers confirm the first read before the second one arrives.
        self.order(leader, Task::Read);
        (0..self.network.len()).for_each(|_| _ = self.deliver());
        let second = self.order(leader, Task::Read);
        (0..self.network.len()).for_each(|_| _ = self.deliver());
        assert!(!self.is_answered(second), "a read that began before a step does not confirm it");
    }

    /// Requests, messages and timers arrive while nothing commits.
    fn overload(&mut self, leader: NodeId) {
        let limits = self.limits;
        let first = self.replica(leader).raft().last().index.0;
        let mut accepted = Vec::new();
        let mut echoes = Vec::new();
        let mut bytes = 0;
        let mut entries = 0;
        for _ in 0..self.dice.roll(4..=16) {
            let lines = Vec::from_iter(
                (0..self.dice.roll(0..=3)).map(|_| line(self.dice.pick(&[20, 20, 40, 60, 100]))),
            );
            let adds_work = !self.dice.one_in(4);
            let is_message = self.dice.one_in(2);
            let has_room = |max_bytes| bytes < max_bytes && entries < limits.entries;
            let is_accepted = if is_message {
                accepted.len() < 2 * limits.steps && has_room(limits.bytes + limits.bytes.max(COMMAND_BYTES))
            } else {
                accepted.len() < limits.steps && (!adds_work || has_room(limits.bytes))
            };
            let order = self.new_order(leader, Task::Write { lines: lines.clone(), adds_work });
            let id = order.id;
            if is_message {
                self.step(leader, Input::Message { from: CLIENT, message: Message::Inner(order) });
                self.pending.retain(|other, _| *other != id || is_accepted);
            } else {
                self.request(leader, Request::Inner(order));
                assert_eq!(
                    self.pending.contains_key(&id),
                    is_accepted,
                    "whether a request gets `Full`: {limits:?}"
                );
            }
            if is_accepted {
                accepted.push(id);
                echoes.extend(is_message.then_some(id));
                bytes += lines.iter().map(|line| line.bytes).sum::<usize>();
                entries += count_commands(&lines);
            }
            assert_eq!(
                self.replica(leader).pending_steps(),
                accepted.len(),
                "the accepted steps: {limits:?}"
            );
        }
        assert_eq!((self.replies().len(), self.echoes.len()), (0, 0), "no output leaves without a majority");
        if self.dice.one_in(3) {
            return self.overload_with_timers(leader);
        }
        self.wait(2 * TICK);
        assert_eq!(Vec::from_iter(self.replies().iter().map(|it| it.id)), accepted, "the replies, in order");
        assert_eq!(self.echoes, echoes, "the messages, in order");
        assert_eq!(
            self.replica(leader).raft().last().index.0 - first,
            entries as u64,
            "the number of commands"
        );
    }

    fn overload_with_timers(&mut self, leader: NodeId) {
        let limit = 3 * (self.limits.steps + 1);
        for steps in self.replica(leader).pending_steps()..=limit {
            let timer = self.new_order(leader, Task::Read).id;
            self.step(leader, Input::Timer(Timer::Inner(timer)));
            let has_ended = self.has_notice(leader, &|it| matches!(it, Notice::LeadershipLost { .. }));
            assert_eq!(
                has_ended,
                steps == limit,
                "whether a timer behind {steps} steps restarts the machine"
            );
        }
    }

    /// A record that cannot be stored restarts the machine, and is never acknowledged.
    fn write_odd_record(&mut self, leader: NodeId) {
        let has_limit = self.limits.has_message_limit;
        let padded = |bytes| Line { padding: vec![1; bytes], ..line(20) };
        let (odd, is_stored) = self.dice.pick(&[
            (Line { is_unreadable: true, ..line(20) }, false),
            (line(COMMAND_BYTES + 1), has_limit),
            (padded(MESSAGE_BYTES - 200), true),
            (padded(MESSAGE_BYTES - 100), !has_limit),
        ]);
        let id = self.order(leader, write(odd.clone()));
        self.wait(2 * TICK);
        let has_restarted = self.has_notice(leader, &|it| matches!(it, Notice::LeadershipLost { .. }));
        assert_eq!(
            (self.is_answered(id), has_restarted),
            (is_stored, !is_stored),
            "the fate of {} bytes",
            odd.padding.len()
        );
        assert_eq!(self.has_notice(leader, &|it| *it == Notice::UnreadableRecord), odd.is_unreadable);
        assert_eq!(self.leader(), Some(leader), "the machine runs again");
    }

    /// An isolated leader answers nothing, not even a read.
    fn depose(&mut self, leader: NodeId) {
        self.isolated = Some(leader);
        let task = self.dice.pick(&[Task::Read, write(line(20))]);
        let id = self.order(leader, task);
        self.wait(3 * SECOND);
        assert!(!self.is_answered(id) && self.pending.is_empty(), "an isolated leader ends its leadership");
    }

    fn disturb(&mut self, _: NodeId) {
        let mut retired = None;
        for _ in 0..120 {
            let node = self.dice.pick(&self.nodes());
            match self.dice.roll(0..=42) {
                _ if !self.replicas[&node].is_up() => self.restart(node),
                0..16 => {
                    let lines = vec![line(60); self.dice.index(4)];
                    let leader =
                        self.replica(node).raft().leader().filter(|it| self.members.contains_key(it));
                    self.order(leader.unwrap_or(node), Task::Write { lines, adds_work: true });
                }
                16..26 => (0..self.dice.roll(1..=12)).for_each(|_| _ = self.deliver()),
                26..34 => (0..self.dice.roll(1..=4)).for_each(|_| self.tick()),
                34 => _ = self.network.pop_front(),
                35 | 36 => self.isolated = self.dice.one_in(2).then_some(node),
                37 => self.replicas.get_mut(&node).unwrap().crash_after = Some(self.dice.roll(1..=20)),
                38 => self.restart(node),
                39 if retired.is_none() => {
                    retired = Some(node);
                    self.request_behind_writes(node, Request::Retire);
                }
                // A new address puts a membership entry between the records, and changes no majority.
                40 | 41 => {
                    let address = vec![self.dice.pick(&[1, 2, 3])].into();
                    let changes = vec![MemberChange::Move { node, address }];
                    let leader = self.leader().unwrap_or(node);
                    self.request_behind_writes(leader, Request::ChangeMembers { id: ORDER, changes });
                }
                _ => {
                    let to = self.dice.pick(&self.nodes());
                    self.request_behind_writes(node, Request::TransferLeadership { id: ORDER, to });
                }
            }
        }
        retired.inspect(|node| self.restart(*node));
        // Elections and transfers that have begun end.
        self.rest();
        self.wait(2 * SECOND);
    }

    /// The machine writes what no replica can continue.
    fn poison(&mut self, leader: NodeId) {
        let task = self.dice.pick(&[Task::Misfit, Task::Outgrow]);
        self.level = u8::MAX;
        self.order(leader, task.clone());
        self.settle();
        if task == Task::Outgrow {
            let to = self.follower(leader);
            self.request(leader, Request::TransferLeadership { id: ORDER, to });
        }
        self.wait(3 * SECOND);
        for node in self.nodes() {
            assert!(self.replica(node).machine().is_none(), "no machine runs after {task:?}");
        }
        assert!(
            self.notices.iter().any(|(_, it)| matches!(it, Notice::RecoveryFailed(_))),
            "{task:?} is reported"
        );
    }
}

/// Operations.
impl Group {
    /// Replicas restart with another release, which supports the active level.
    fn upgrade(&mut self, _: NodeId) {
        let mut nodes = self.nodes();
        nodes.sort_by_key(|node| self.members[node].max_level);
        let restarts = if self.dice.one_in(2) {
            // One replica returns to the earlier release before the last one is upgraded.
            vec![(nodes[1], 1), (nodes[2], 1), (nodes[1], 0), (nodes[0], 1)]
        } else {
            Vec::from_iter((0..2).map(|_| (self.dice.pick(&nodes), self.dice.pick(&[0, 1, 2, 2]))))
        };
        for (node, further_levels) in restarts {
            let member = self.members.get_mut(&node).unwrap();
            let earlier = member.max_level;
            member.max_level = self.level + further_levels;
            let is_downgrade = member.max_level < earlier;
            self.level = self.supported_level();
            self.restart(node);
            if is_downgrade {
                // Its last report expires after two election timeouts.
                self.wait(2 * SECOND + TICK);
            }
            self.rest();
        }
        self.wait(2 * TICK);
        let leader = self.rest();
        self.expect_write(leader);
        assert_eq!(self.replies()[0].level, self.level, "the machine runs at the active level");
    }

    fn expect_notice(&mut self, node: NodeId, notice: &Notice) {
        let has_arrived = self.wait_until(4 * SECOND, &|group| group.has_notice(node, &|it| it == notice));
        assert!(has_arrived, "expected {notice:?} at {node}, in {:?}", self.notices);
    }

    /// An operator's request arrives behind some writes, before the disk of `node` has stored any of them. A
    /// leader is then still gathering their records, so an entry that the request appends may overtake them.
    fn request_behind_writes(&mut self, node: NodeId, request: Request<Order>) {
        let now = self.now;
        for _ in 0..=self.dice.index(self.limits.steps) {
            let order = self.new_order(node, Task::Write { lines: vec![line(20)], adds_work: false });
            let mut outputs = self.process(node).step_and_peek(Input::Request(Request::Inner(order)), now);
            // A write during a transfer stops the machine. `on_notice` takes that notice as the end of all
            // pending orders, so no later order may be pending when it arrives.
            if outputs.any(|it| matches!(it, ledger::Output::Notify(Notice::LeadershipLost { .. }))) {
                break;
            }
        }
        self.request(node, request);
    }

    fn transfer(&mut self, leader: NodeId) {
        let refused = |error| Notice::Refused { id: OTHER_ORDER, reason: Refusal::MemberChange(error) };
        let add = MemberChange::Add { node: MACHINE, store: raft::StoreId(1), address: Bytes::EMPTY };
        self.request(leader, Request::ChangeMembers { id: OTHER_ORDER, changes: vec![add] });
        self.expect_notice(leader, &refused(ChangeError::AlreadyAMember(MACHINE)));
        let to = self.follower(leader);
        for _ in 0..2 {
            self.request(to, Request::TransferLeadership { id: ORDER, to: leader });
            self.expect_notice(
                to,
                &Notice::Refused { id: ORDER, reason: Refusal::NotLeader { leader: Some(leader) } },
            );
            self.notices.clear();
        }
        self.request_behind_writes(leader, Request::TransferLeadership { id: ORDER, to });
        self.request(leader, Request::TransferLeadership { id: OTHER_ORDER, to });
        self.expect_notice(leader, &refused(ChangeError::InProgress));
        self.expect_notice(leader, &Notice::Done { id: ORDER });
        let term = self.replica(to).raft().term();
        self.expect_notice(to, &Notice::LeadershipGained { term });
        self.expect_notice(leader, &Notice::LeaderChanged { term, leader: Some(to) });
    }

    fn replace(&mut self, mut leader: NodeId) {
        let new = NodeId(4);
        let old = self.dice.pick(&FIRST);
        self.add(new, &[], 3);
        let member = self.members.remove(&new).unwrap();
        let Some(&(_, Notice::Joining { store })) = self.notices.last() else {
            panic!("a new replica reports its store")
        };
        let add = MemberChange::Add { node: new, store, address: Bytes::EMPTY };
        if self.dice.one_in(2) {
            self.isolated = Some(leader);
            self.request(leader, Request::ChangeMembers { id: ORDER, changes: vec![add.clone()] });
            self.expect_notice(leader, &Notice::Interrupted { id: ORDER });
            let has_successor =
                |group: &Self| FIRST.iter().any(|node| group.replica(*node).machine().is_some());
            assert!(self.wait_until(20 * SECOND, &has_successor), "the majority elects a leader");
            leader = self.rest();
        }
        let others = FIRST.iter().filter(|node| **node != old);
        self.level = others.map(|node| self.members[node].max_level).fold(3, u8::min);
        let changes = vec![add, MemberChange::Promote { node: new, replaces: Some(old) }];
        self.request_behind_writes(leader, Request::ChangeMembers { id: ORDER, changes });
        assert!(
            !self.has_notice(leader, &|it| matches!(it, Notice::Done { .. })),
            "a change waits for its commit"
        );
        self.expect_notice(leader, &Notice::Done { id: ORDER });
        let removes = |it: &Notice| matches!(it, Notice::MembersChanged { members } if members.get(old).is_some_and(|it| it.status == Status::Removed));
        assert!(
            self.wait_until(10 * SECOND, &|group| group.has_notice(new, &removes)),
            "{new} replaces {old}"
        );
        self.wait(SECOND);
        self.members.insert(new, member);
        self.members.remove(&old);
        self.replicas.remove(&old);
    }

    /// One follower has just been cut off, so the group would lose its majority without the other one.
    fn remove_needed_voter(&mut self, leader: NodeId) {
        let silent = self.follower(leader);
        let node = self.nodes().into_iter().find(|it| ![leader, silent].contains(it)).unwrap();
        self.isolated = Some(silent);
        let change = self.dice.pick(&[MemberChange::Remove { node }, MemberChange::Demote { node }]);
        self.request_behind_writes(leader, Request::ChangeMembers { id: ORDER, changes: vec![change] });
        self.settle();
        self.expect_write(leader);
        let reason = Refusal::MemberChange(ChangeError::NoLiveMajority(silent));
        self.wait(self.replica(leader).raft().config().disk_timeout);
        self.expect_notice(leader, &Notice::Refused { id: ORDER, reason });
        self.expect_write(leader);
    }

    fn retire(&mut self, leader: NodeId) {
        let node = self.dice.pick(&self.nodes());
        let id = self.order(leader, write(line(20)));
        let is_alone = node == leader && self.dice.one_in(4);
        self.isolated = is_alone.then_some(node);
        self.request(node, Request::Retire);
        self.order(node, Task::Read);
        let refuses = |it: &Notice| matches!(it, Notice::NotLeader { leader, .. } if *leader != Some(node));
        assert!(self.has_notice(node, &refuses), "a retiring replica refuses requests");
        // Neither gets a reply.
        self.step(node, Input::Timer(Timer::Inner(u32::MAX)));
        self.step(
            node,
            Input::Message {
                from: CLIENT,
                message: Message::Inner(Order { id: u32::MAX, task: Task::Read }),
            },
        );
        let is_retired = |group: &Self| group.has_notice(node, &|it| *it == Notice::Retired);
        while !is_retired(self) && self.deliver() {}
        if is_alone {
            self.expect_notice(node, &Notice::Retired);
        } else {
            assert!(is_retired(self), "a replica retires without a timeout");
            assert!(node != leader || self.is_answered(id), "a leader first answers its earlier steps");
            self.settle();
            let successor = self.leader().filter(|it| *it != node).expect("another replica leads at once");
            self.request(successor, Request::TransferLeadership { id: ORDER, to: node });
            self.wait(TICK);
            assert!(!self.replica(node).raft().is_leader(), "a retired replica takes no leadership");
        }
        self.request(node, Request::Retire);
        self.wait(SECOND);
        let count = self.notices.iter().filter(|(_, it)| *it == Notice::Retired).count();
        assert_eq!(count, 1, "a replica retires once");
        self.restart(node);
    }

    /// The machine cannot recover at two replicas, which pass the leadership on to the third.
    fn fail_recovery(&mut self, leader: NodeId) {
        let followers = Vec::from_iter(self.nodes().into_iter().filter(|node| *node != leader));
        let broken = self.dice.some_of(&followers);
        for &node in &broken {
            self.members.get_mut(&node).unwrap().machine.1 = false;
            self.restart(node);
            self.rest();
        }
        for to in [broken[0], *broken.last().unwrap()] {
            let leader = self.leader().expect("a healthy replica leads");
            self.request(leader, Request::TransferLeadership { id: ORDER, to });
            self.wait(SECOND + 2 * TICK);
            assert!(
                self.wait_until(5 * SECOND, &|group| group.leader().is_some()),
                "a healthy replica takes over"
            );
        }
        for node in self.nodes() {
            let reports =
                self.notices.iter().filter(|(at, it)| *at == node && matches!(it, Notice::RecoveryFailed(_)));
            assert_eq!(reports.count(), usize::from(broken.contains(&node)), "the reports of {node}");
        }
        for node in broken {
            self.members.get_mut(&node).unwrap().machine.1 = true;
            self.restart(node);
        }
    }

    /// A snapshot replaces a damaged entry at once, and a second one after a pause.
    fn repair(&mut self, _: NodeId) {
        let node = self.dice.pick(&self.nodes());
        self.restart(node);
        for pause in [Duration::ZERO, 4 * SECOND] {
            let leader = self.rest();
            self.expect_write(leader);
            let start = self.now;
            let index = self.replica(node).raft().commit();
            self.request(node, Request::Damaged { log: raft::LOG, index: index.0 });
            let is_repaired =
                |group: &Self| group.replica(node).raft().snapshot().is_some_and(|it| it.last.index >= index);
            assert!(self.wait_until(pause + 2 * TICK, &is_repaired), "a snapshot replaces entry {index:?}");
            assert!(
                self.limits.compacts || self.now >= start.after(pause),
                "two repairs have a pause between them"
            );
        }
        // A damaged snapshot that is not in memory yet cannot be replaced.
        let disk = &self.replicas[&node].disk;
        let Some(&raft::Cell::Snapshot { chunks, .. }) = disk.get(raft::SNAPSHOT) else {
            panic!("a snapshot is stored")
        };
        let replica = super::Node::recover(self.members[&node].clone(), disk, 0).expect("a replica recovers");
        let mut process = Process::new(node, replica, disk.clone(), self.dice.fork());
        process.step(Input::Start, self.now);
        process.step(Input::Request(Request::Damaged { log: chunks, index: 1 }), self.now);
        let mut outputs = std::iter::from_fn(|| process.next_output(self.now));
        assert!(
            outputs.any(|it| matches!(it, Output::Notice(Notice::RecoveryFailed(_)))),
            "a lost snapshot is reported"
        );
    }

    fn report_health(&mut self, leader: NodeId) {
        self.expect_write(leader);
        self.order(leader, Task::Read);
        for node in self.nodes() {
            let replica = self.replica(node);
            let raft = replica.raft();
            let mut vitals = Vitals::alone(Identity { cluster: ClusterId(7), node }, self.now);
            let later = self.now.after(1000 * SECOND);
            assert_eq!(
                vitals.read(later, false, None).condition,
                Condition::Ready,
                "a node alone never stalls"
            );
            assert_eq!(vitals.status.leader, Some(node), "a node alone leads");
            let mut watch = Watch::default();
            (0..2).for_each(|_| watch.publish_on_raft(replica, self.now, &mut vitals));
            let status = &vitals.status;
            assert_eq!(
                (status.term, status.leader, status.applied),
                (raft.term(), Some(leader), raft.last())
            );
            assert_eq!((status.pending, status.level), (usize::from(node == leader), self.level.into()));
            assert_eq!(status.snapshot, raft.snapshot().map_or(raft::Index(0), |it| it.last.index));
            assert_eq!(status.snapshots_saved + status.snapshots_restored > 0, raft.snapshot().is_some());
            let patience = SECOND + raft.config().disk_timeout;
            let conditions = [patience, patience + TICK]
                .map(|age| vitals.read(self.now.after(age), false, None).condition);
            assert_eq!(
                conditions,
                [Condition::Ready, Condition::Stalled(patience + TICK)],
                "the health of {node}"
            );
        }
    }
}

/// The machine confirms each message to its sender, so the receivers of that confirmation show the mapping.
fn run_client(run: &mut Run) {
    type Client = Managed<GroupClient<Notebook, ChangeOf<Notebook>>>;
    let mut dice = run.dice();
    let all = [1, 2, 3, 4, 5].map(NodeId);
    let mut replicas = FIRST.to_vec();
    let group = on_raft::Group { machine_id: MACHINE, replicas: replicas.clone().into() };
    let client = Client::recover(((CLIENT, true), group), &Image::default(), 0).expect("a client recovers");
    let mut process = Process::new(CLIENT, client, Image::default(), dice.fork());
    let request = |process: &mut Process<Client>, request| {
        record(&request);
        process.step(Input::Request(request), Time::ZERO);
    };
    for id in 0..20 {
        run.count_events(1);
        if dice.one_in(3) {
            replicas = dice.some_of(&all);
            request(&mut process, ClientRequest::SetReplicas(replicas.clone()));
        }
        let from = dice.pick(&all);
        process.step(Input::Message { from, message: Message::ChunkSaved }, Time::ZERO);
        process.step(
            Input::Message { from, message: Message::Inner(Order { id, task: Task::Echo }) },
            Time::ZERO,
        );
        request(&mut process, ClientRequest::Inner(Order { id, task: Task::Relay }));
        let mut receivers = Vec::new();
        let mut replies = Vec::new();
        while let Some(output) = process.next_output(Time::ZERO) {
            match output {
                Output::Message(to, _) => receivers.push(to),
                Output::Notice(reply) => replies.push(reply.id),
            }
        }
        assert_eq!(
            receivers,
            if replicas.contains(&from) { replicas.clone() } else { vec![from] },
            "the echo to {from}"
        );
        assert_eq!(replies, [id], "each request reaches the machine");
    }
}
