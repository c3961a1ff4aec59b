//! The episodes of a replicated coordinator. Each gets the leader of an idle group.

use quorate::commit::coordinator::Refusal;
use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{Call, Stored};
use quorate::internal::commit_on_raft::{PeerMessage, Question, Request};
use quorate::machine::{Input, Machine, Origin};
use quorate::on_raft::Notice;
use quorate::raft;

use super::{Group, LEADER_TIMEOUT, NODES, Node, QUESTION_BYTES, SERVED, SHARED, Task, packed};
use crate::commit::generated::hosted::resources::{Work, cause_of};
use crate::commit::generated::hosted::told::{Told, shortened};
use crate::commit::generated::hosted::{COORDINATOR, RECEIPTS};
use crate::commit::generated::process::{SECOND, TICK};
use crate::generated::generator::{Generator, Run};

const ALL: [&str; 3] = ["a", "b", "c"];
const ORDER: RequestId = RequestId(u64::MAX);

pub(in crate::commit::generated) const FORWARDING: Generator = Generator {
    claim: "a replicated coordinator runs each request at most once, and answers it in time",
    must_reach: &[
        "a deposed leader aborts a late prepare",
        "a leader declines a request",
        "a request finds no leader",
        "a full log refuses a transaction",
        "a leader yields again after its pause",
    ],
    run: run_episodes,
};

fn run_episodes(run: &mut Run) {
    let mut group = Group::new(run.dice());
    let mut episodes: [fn(&mut Group, NodeId); 12] = [
        Group::run_transactions,
        Group::refuse_requests,
        Group::follow_status,
        Group::miss_a_vote,
        Group::hand_over,
        Group::limit_branches,
        Group::fill_the_log,
        Group::drain,
        Group::fail_lists,
        Group::isolate,
        Group::disturb,
        Group::disturb,
    ];
    group.outside.dice.shuffle(&mut episodes);
    for episode in episodes.into_iter().chain([Group::write_off as fn(&mut Group, NodeId)]) {
        run.count_events(1);
        let leader = group.rest();
        episode(&mut group, leader);
    }
    let leader = group.rest();
    let has_receipts = group.replica(leader).committed().last_index(RECEIPTS).is_some();
    assert!(group.options.max_level > 0 || !has_receipts, "level 0 stores no receipt");
    if group.callers.has_declined {
        run.reach("a leader declines a request");
    }
    group.outside.states.into_iter().for_each(|state| run.reach(state));
}

impl Group {
    fn any_node(&mut self) -> NodeId {
        self.outside.dice.pick(&NODES)
    }

    fn follower(&mut self, leader: NodeId) -> NodeId {
        self.outside.dice.pick(&Vec::from_iter(NODES.into_iter().filter(|node| *node != leader)))
    }

    pub(super) fn run_agreeing(&mut self, node: NodeId, names: &[&'static str]) -> RequestId {
        let branches = self.outside.resources.plan(names);
        self.run(node, &branches)
    }

    fn answer(&mut self, id: RequestId) -> Told {
        let is_answered = self.wait_until(20 * SECOND, &|group| group.callers.answers.contains_key(&id));
        assert!(is_answered, "each request is answered: {:?}", self.callers);
        self.callers.answers[&id].clone()
    }

    #[track_caller]
    pub(super) fn expect_commit(&mut self, id: RequestId, claim: &str) {
        let told = self.answer(id);
        assert!(matches!(told, Told::Committed(_)), "{claim}, but the caller has {told:?}");
    }

    fn expect_answer(&mut self, question: Question, expected: &Told) {
        // At least one of the two replicas forwards the question.
        let node = self.any_node();
        for node in [node, self.follower(node)] {
            let id = self.ask(node, question.clone(), None);
            assert_eq!(self.answer(id), *expected, "the answer to {question:?} at {node}");
        }
    }

    fn transfer(&mut self, leader: NodeId, to: NodeId) {
        self.request(leader, Request::TransferLeadership { id: ORDER, to });
        assert!(self.wait_until(3 * SECOND, &|group| group.leader() == Some(to)), "a transfer succeeds");
    }

    fn run_transactions(&mut self, leader: NodeId) {
        for _ in 0..6 {
            let names = self.outside.dice.some_of(&ALL);
            let branches = self.outside.resources.plan_any_votes(&names, &mut self.outside.dice);
            let node = self.any_node();
            let id = self.run(node, &branches);
            // The request arrives twice.
            self.network.extend(self.network.back().cloned());
            let blame = |&(name, work): &(&str, Work)| {
                let cause = if node == leader && name != SERVED.0 {
                    cause_of(work)
                } else {
                    shortened(cause_of(work))
                };
                match self.outside.resources.branches[work.0].vote {
                    None => Some((Some(name.to_owned()), Some(cause))),
                    Some(Vote::No) => Some((Some(name.to_owned()), None)),
                    Some(_) => None,
                }
            };
            let blamed = Vec::from_iter(branches.iter().filter_map(blame));
            let told = self.answer(id);
            self.outside.resources.judge_retry(branches[0].1, &told, &SHARED);
            let is_right = match told.clone() {
                Told::Committed(_) => blamed.is_empty(),
                Told::Aborted { resource, cause, awaited: None, .. } => blamed.contains(&(resource, cause)),
                _ => false,
            };
            assert!(is_right, "{told:?} is no answer if these resources refuse: {blamed:?}");
        }
    }

    fn refuse_requests(&mut self, leader: NodeId) {
        let run = |branches: &[(&str, Work)]| Question::Run(packed(branches));
        self.expect_answer(run(&[("a", Work(0)), ("x", Work(0))]), &Told::NoSuchResource("x".into()));
        self.expect_answer(run(&[("c", Work(0)), ("c", Work(0))]), &Told::DuplicateResource("c".into()));
        self.expect_answer(run(&[]), &Told::Refused(Refusal::NoParticipants));
        let unreadable = vec![("a".into(), Vec::new()), (SERVED.0.into(), Vec::new())];
        self.expect_answer(Question::Run(unreadable), &Told::Refused(Refusal::Unreadable));
        let too_large = Told::Refused(Refusal::TooLarge { limit: QUESTION_BYTES });
        for excess in [0, 1] {
            let name = "x".repeat(QUESTION_BYTES - 30 + excess);
            let expected = if excess == 0 { Told::NoSuchResource(name.clone()) } else { too_large.clone() };
            self.expect_answer(Question::Run(vec![(name, vec![0; 10])]), &expected);
        }
        self.expect_answer(Question::WriteOff("x".repeat(QUESTION_BYTES + 1)), &too_large);

        let node = self.follower(leader);
        self.ask(node, Question::Status(TxId { coordinator: COORDINATOR, number: 0 }), None);
        let (.., origin, message) = self.network.back().cloned().expect("the request is forwarded");
        let stranger = origin.map(|it| Origin::new(it.store ^ 1, it.cluster.map(|identity| identity ^ 1)));
        let is_admitted = self.process(leader).machine.admit_message(node, stranger, &message);
        assert!(!is_admitted, "another cluster with the same ids asks in vain");
        self.step(leader, Input::Message { from: NodeId(9), message });
        assert!(self.network.iter().all(|(_, to, ..)| *to != NodeId(9)), "only members get a reply");
    }

    fn follow_status(&mut self, _: NodeId) {
        self.faults.prepares_hang = true;
        self.faults.endings_hang = true;
        let node = self.any_node();
        let id = self.run_agreeing(node, &["c"]);
        self.settle();
        let tx =
            self.outside.resources.branches.last().unwrap().tx.expect("an idle resource prepares at once");
        self.expect_answer(Question::Status(tx), &Told::Undecided);
        self.faults.prepares_hang = false;
        self.settle();
        self.expect_answer(Question::Status(tx), &Told::Decided(Outcome::Commit, vec!["c".into()]));
        self.faults.endings_hang = false;
        self.expect_commit(id, "a slow resource commits");
        self.expect_answer(Question::Status(tx), &Told::Forgotten);
    }

    fn miss_a_vote(&mut self, leader: NodeId) {
        self.faults.prepares_hang = true;
        self.faults.loses_answers = self.outside.dice.one_in(2);
        let node = self.follower(leader);
        let id = self.run_agreeing(node, &["b", "c"]);
        let told = self.answer(id);
        let is_right = match &told {
            Told::Aborted { resource: None, awaited, .. } => awaited.as_deref() == Some("c"),
            other => *other == Told::Unknown(None) && self.faults.loses_answers,
        };
        assert!(is_right, "the abort names the resource that hangs, but the caller has {told:?}");
    }

    /// A request meets a transfer, and runs at the successor. An earlier one is interrupted.
    fn hand_over(&mut self, leader: NodeId) {
        self.faults.prepares_hang = true;
        let node = self.any_node();
        let interrupted = self.run_agreeing(node, &["a"]);
        self.settle();
        let to = self.follower(leader);
        self.request(leader, Request::TransferLeadership { id: ORDER, to });
        let node = self.any_node();
        let id = self.run_agreeing(node, &["b"]);
        let told = self.answer(interrupted);
        assert!(matches!(told, Told::Unknown(Some(_))), "an interrupted caller gets the id, not {told:?}");
        self.expect_commit(id, "the successor runs a request that meets a transfer");
        let is_done =
            self.notices.iter().any(|(node, it, _)| *node == leader && *it == Notice::Done { id: ORDER });
        assert!(is_done && self.leader() == Some(to), "the transfer is done: {:?}", self.notices);

        let index = self.replica(to).raft().commit();
        self.request(to, Node::damage_request(raft::LOG, index.0).expect("a replica repairs its disk"));
        self.request(leader, Request::ChangeMembers { id: ORDER, changes: Vec::new() });
        self.settle();
        let is_repaired = self.replica(to).raft().snapshot().is_some_and(|it| it.last.index >= index);
        assert!(is_repaired, "a snapshot replaces a damaged entry");
        let is_refused =
            self.notices.iter().any(|(_, it, _)| matches!(it, Notice::Refused { id: ORDER, .. }));
        assert!(is_refused, "a follower refuses a change of the members");
    }

    /// The limits of a resource hold in this leadership and in later ones.
    fn limit_branches(&mut self, mut leader: NodeId) {
        let limit = self.outside.dice.pick(&[1, 3, 4, 9]);
        self.options.max_prepared = Some(limit);
        for node in NODES {
            self.request(node, Request::LimitPrepared { resource: SHARED[0].into(), limit });
        }
        if self.outside.dice.one_in(2) {
            let to = self.follower(leader);
            self.transfer(leader, to);
            leader = to;
        }
        self.faults.prepares_hang = true;
        let mut last = ORDER;
        let asked = self.any_node();
        for _ in 0..6 {
            last = self.run_agreeing(asked, &[SHARED[0]]);
            self.settle();
        }
        let max_calls = self.options.setup.limits.max_calls;
        let share = match self.options.concurrency {
            None => (3 * max_calls).div_ceil(4),
            Some(concurrency) => (3 * concurrency.min(max_calls) / 4).max(1),
        };
        let prepares =
            self.jobs.iter().filter(|job| matches!(job.task, Task::Call { call: Call::Prepare(_), .. }));
        assert_eq!(
            prepares.count(),
            limit.div_ceil(2).min(share),
            "the running prepares at a limit of {limit}"
        );
        if self.outside.dice.one_in(2) {
            let to = self.follower(leader);
            self.transfer(leader, to);
            assert_eq!(self.answer(last), Told::Busy, "a transaction without a place has not begun");
        }
    }

    /// Requests and results arrive faster than the log commits. Only new transactions are refused.
    fn fill_the_log(&mut self, leader: NodeId) {
        self.faults.prepares_hang = true;
        let mut accepted = Vec::new();
        for _ in 0..3 {
            accepted.push(self.run_agreeing(leader, &["c"]));
            self.settle();
        }
        let burst = Vec::from_iter((0..6).map(|_| self.run_agreeing(leader, &["c"])));
        self.faults.prepares_hang = false;
        self.complete_jobs();
        accepted.into_iter().for_each(|id| self.expect_commit(id, "a vote waits for room in the log"));
        for (place, id) in burst.into_iter().enumerate() {
            if place < self.options.max_pending_steps {
                self.expect_commit(id, "a burst within the limit commits");
            } else {
                assert_eq!(self.answer(id), Told::Busy, "a full log refuses a transaction");
                self.outside.states.insert("a full log refuses a transaction");
            }
        }
    }

    fn drain(&mut self, leader: NodeId) {
        let start = self.outside.now;
        self.faults.prepares_hang = true;
        let open = self.run_agreeing(leader, &SHARED);
        self.settle();
        self.draining.push(leader);
        self.request(leader, Request::Drain);
        let node = self.follower(leader);
        let late = self.run_agreeing(node, &["b"]);
        self.tick();
        self.request(leader, Request::Drain);
        let hangs = self.outside.dice.one_in(2);
        self.faults.prepares_hang = hangs;
        let retired = |group: &Self, node| {
            group
                .notices
                .iter()
                .find(|(at, it, _)| *at == node && *it == Notice::Retired)
                .map(|(.., time)| *time)
        };
        self.wait_until(5 * SECOND, &|group| retired(group, leader).is_some());
        let expected = start.after(if hangs { self.options.drain_timeout } else { TICK });
        assert_eq!(
            retired(self, leader),
            Some(expected),
            "a leader retires when it is idle, or at its timeout"
        );
        if !hangs {
            self.expect_commit(open, "a stopping leader finishes its transactions");
        }
        self.expect_commit(late, "the successor runs a request that meets a stop");

        let leader = self.rest();
        let node = self.follower(leader);
        self.draining.push(node);
        self.request(node, Request::Drain);
        assert!(retired(self, node).is_some(), "a follower retires at once");
    }

    /// A leader that cannot list a resource yields to the next in the ring, at most once in ten minutes.
    fn fail_lists(&mut self, leader: NodeId) {
        let node = self.follower(leader);
        self.options.preferred = self.outside.dice.one_in(3).then_some(node);
        self.restart(node);
        let leader = self.rest();
        if leader != node {
            self.transfer(leader, node);
        }
        self.expect_yield(node);
        let yielded_at = self.outside.now;
        self.wait(SECOND);
        assert_ne!(self.leader(), Some(node), "a priority does not bring the leadership back");
        if self.options.preferred.take().is_none() {
            let has_paused = self.outside.dice.one_in(2);
            self.rest();
            self.outside.now = yielded_at.after(SECOND * if has_paused { 600 } else { 570 });
            self.wait(SECOND);
            let leader = self.rest();
            self.transfer(leader, node);
            if has_paused {
                self.expect_yield(node);
                self.outside.states.insert("a leader yields again after its pause");
            } else {
                self.faults.blind = Some(node);
                let has_left = self.wait_until(5 * SECOND, &|group| group.leader() != Some(node));
                assert!(!has_left, "a replica yields only once in its pause");
                let id = self.run_agreeing(node, &["c"]);
                self.expect_commit(id, "a leader that does not yield still serves");
            }
        }
        self.restart(node);
    }

    fn expect_yield(&mut self, node: NodeId) {
        let next = |node: NodeId| NodeId(node.0 % 3 + 1);
        self.faults.unelectable = self.outside.dice.one_in(3).then(|| next(node));
        self.failing_since = None;
        self.faults.blind = Some(node);
        if self.outside.dice.one_in(2) {
            // One list succeeds in between, so the time begins again.
            self.wait(2 * SECOND);
            self.faults.blind = None;
            self.wait(2 * TICK);
            self.faults.blind = Some(node);
        }
        assert!(self.wait_until(2 * SECOND, &|group| group.failing_since.is_some()), "a leader scans");
        let due = self.failing_since.unwrap().after(LEADER_TIMEOUT);
        self.wait(due.since(self.outside.now) - TICK);
        assert_eq!(self.leader(), Some(node), "a leader yields only after its patience");
        self.faults.prepares_hang = true;
        let id = self.run_agreeing(node, &["c"]);
        self.wait(2 * TICK);
        self.faults.prepares_hang = false;
        self.expect_commit(id, "a leader answers its callers before it yields");
        if self.faults.unelectable.is_some() {
            let has_left = self.wait_until(6 * SECOND, &|group| group.leader() == Some(next(next(node))));
            assert!(has_left, "after a failed transfer, {node} tries the rest of the ring");
        } else {
            assert_eq!(self.leader(), Some(next(node)), "the next in the ring leads after {node}");
        }
    }

    /// A replica is cut off with a request that has run, one that it sends in vain, and one that it cannot send.
    fn isolate(&mut self, _: NodeId) {
        let node = self.any_node();
        let isolated = if self.outside.dice.one_in(2) { node } else { self.any_node() };
        self.faults.prepares_hang = true;
        self.run_agreeing(node, &["a", "b"]);
        self.settle();
        self.faults.isolated = Some(isolated);
        self.run_agreeing(node, &["c"]);
        self.ask(node, Question::Status(TxId { coordinator: COORDINATOR, number: 1 }), None);
        self.wait(2 * SECOND);
        self.faults.prepares_hang = false;
        let id = self.run_agreeing(node, &["c"]);
        if self.answer(id) == Told::NoLeader {
            self.outside.states.insert("a request finds no leader");
        }
    }

    fn disturb(&mut self, _: NodeId) {
        (0..70).for_each(|_| self.disturb_once());
        // Elections and transfers that have begun end.
        self.rest();
        self.wait(SECOND);
    }

    pub(super) fn disturb_once(&mut self) {
        let node = self.any_node();
        let dice = &mut self.outside.dice;
        match dice.roll(0..=39) {
            _ if !self.replicas[&node].is_up() => self.restart(node),
            0..8 => self.ask_anything(node),
            8..16 => (0..dice.roll(1..=20)).for_each(|_| self.deliver_any()),
            16..20 => _ = self.complete_jobs(),
            20..30 => (0..dice.roll(1..=4)).for_each(|_| self.tick()),
            30 | 31 => self.faults.isolated = dice.one_in(2).then_some(node),
            32 => self.faults.prepares_hang ^= true,
            33 | 34 => self.faults.endings_hang ^= true,
            35 => self.restart(node),
            36 => self.replicas.get_mut(&node).unwrap().crash_after = Some(dice.roll(1..=30)),
            37 => self.served.restart(&mut self.outside),
            _ => {
                let to = self.any_node();
                self.request(node, Request::TransferLeadership { id: ORDER, to });
            }
        }
    }

    fn ask_anything(&mut self, node: NodeId) {
        let status = self.outside.resources.outcomes.keys().next_back().map(|tx| Question::Status(*tx));
        if let Some(status) = status.filter(|it| !self.callers.has(it) && self.outside.dice.one_in(4)) {
            self.ask(node, status, None);
        } else {
            let names = self.outside.dice.some_of(&ALL);
            let branches = self.outside.resources.plan_any_votes(&names, &mut self.outside.dice);
            self.run(node, &branches);
        }
    }

    /// Delivers a message. It may overtake the others, be lost, or arrive again.
    fn deliver_any(&mut self) {
        let Some(first) = self.network.front() else {
            self.deliver();
            return;
        };
        let is_raft = matches!(first.3, Stored::Adapter(PeerMessage::Group(_)));
        match self.outside.dice.roll(0..=if is_raft { 30 } else { 6 }) {
            0 => _ = self.network.pop_front(),
            1 => self.network.push_back(first.clone()),
            2 => self.network.rotate_left(1),
            _ => _ = self.deliver(),
        }
    }

    fn write_off(&mut self, leader: NodeId) {
        let name = self.outside.dice.pick(&SHARED);
        self.faults.endings_hang = true;
        let id = self.run_agreeing(leader, &[name]);
        self.settle();
        let tx =
            self.outside.resources.branches.last().unwrap().tx.expect("an idle resource prepares at once");
        self.outside.resources.lost.push(name);
        let node = self.any_node();
        let report = self.ask(node, Question::WriteOff(name.into()), None);
        self.settle();
        assert_eq!(
            self.callers.answers.get(&id),
            Some(&Told::Committed(tx)),
            "no caller waits for a lost resource"
        );
        let told = self.answer(report);
        let is_right = matches!(&told, Told::Report(_, all) if *all == [(tx, Some(Outcome::Commit))]);
        assert!(is_right, "the report has the commit of {tx}: {told:?}");
        let to = self.follower(leader);
        self.transfer(leader, to);
        self.expect_answer(Question::WriteOff(name.into()), &told);
        self.expect_answer(Question::Run(packed(&[(name, Work(0))])), &Told::WrittenOff(name.into()));
    }
}
