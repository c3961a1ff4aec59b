//! Three replicas of a coordinator, with two shared resources and a served one.
//!
//! A run is a series of episodes. Each begins in an idle group, so most of them know their exact results.

mod callers;
mod episodes;
mod together;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{Participant, TxId, Vote};
use quorate::durable::Image;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{self as hosted, Call, CallSuccess, Slot, Stored};
use quorate::internal::commit_on_raft::{
    HostedConfig, LeaderEpoch, Message, Notice, Packed, PeerMessage, Progress, Question, Replica, Request,
    SharedHost,
};
use quorate::machine::{Capabilities, Input, InputOf, Machine, Origin};
use quorate::time::{Delay, Time};
use quorate::wire::Encoding;
use quorate::{on_raft, raft};

use super::resources::{Resources, Work, failure};
use super::site::{Outside, Setup, Site};
use super::told::Told;
use super::{COORDINATOR, served_setup};
use crate::commit::generated::process::{Output, Process, SECOND, TICK};
use crate::commit::generated::replica::raft_config;
use crate::generated::dice::Dice;
use crate::generated::inputs::record;
use callers::Callers;

pub(in super::super) use episodes::FORWARDING;
pub(in super::super) use together::TOGETHER;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SHARED: [&str; 2] = ["a", "c"];
const SERVED: (&str, NodeId) = ("b", NodeId(11));
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const QUESTION_BYTES: usize = 200;

type Node = Replica<Work>;
type GroupNotice = on_raft::Notice<hosted::Request<Packed>, hosted::Notice<Packed>>;

struct Group {
    options: Options,
    replicas: BTreeMap<NodeId, Process<Node>>,
    served: Site<Participant<Work>>,
    outside: Outside,
    network: VecDeque<(NodeId, NodeId, Option<Origin>, Message<Work>)>,
    jobs: Vec<Job>,
    callers: Callers,
    /// The notices about Raft, with their times.
    notices: Vec<(NodeId, GroupNotice, Time)>,
    faults: Faults,
    /// Since when the lists of the [blind](Faults::blind) replica fail.
    failing_since: Option<Time>,
    draining: Vec<NodeId>,
    /// The replicas that lack a resource, and those that wait for their upgrade.
    incomplete: Vec<NodeId>,
    outdated: Vec<NodeId>,
}

struct Options {
    setup: Setup,
    max_pending_steps: usize,
    max_level: u8,
    drain_timeout: Duration,
    /// The limits of the first shared resource.
    max_prepared: Option<usize>,
    concurrency: Option<usize>,
    /// The replica that has a priority from its next start on.
    preferred: Option<NodeId>,
    /// Whether each start draws further options. No exact result is known then.
    is_varied: bool,
}

#[derive(Default)]
struct Faults {
    isolated: Option<NodeId>,
    loses_answers: bool,
    /// The replica that gets no order to campaign.
    unelectable: Option<NodeId>,
    prepares_hang: bool,
    endings_hang: bool,
    /// The replica that cannot list the first shared resource.
    blind: Option<NodeId>,
}

struct Job {
    node: NodeId,
    epoch: LeaderEpoch,
    term: raft::Term,
    task: Task,
}

enum Task {
    Call { resource: &'static str, slot: Slot, tx: TxId, call: Call<Packed> },
    List { resource: &'static str, slot: Slot, ids: Vec<String> },
    Reported(hosted::AfterReport),
}

impl Group {
    fn new(mut dice: Dice) -> Self {
        let mut setup = super::setup(&[SERVED], &mut dice);
        setup.config.resend_interval = Delay::exactly(2 * TICK);
        setup.config.max_transactions = 64;
        setup.config.max_tombstones = 16;
        setup.replicas = NODES.map(|node| (node, COORDINATOR)).into();
        let options = Options {
            max_pending_steps: dice.pick(&[4, 1024]),
            max_level: dice.pick(&[0, 1, 1, 1]),
            drain_timeout: SECOND * dice.roll(1..=2),
            max_prepared: None,
            concurrency: dice.one_in(2).then(|| dice.pick(&[2, 4])),
            preferred: None,
            is_varied: false,
            setup,
        };
        let resources = Resources {
            has_parallel_prepares: options.setup.roster.has_parallel_prepares,
            lacks_receipts: options.max_level == 0,
            ..Resources::default()
        };
        let mut outside = Outside::new(resources, dice);
        let mut group = Self {
            served: Site::start(served_setup(&options.setup, SERVED), Image::default(), &mut outside),
            options,
            replicas: BTreeMap::new(),
            outside,
            network: VecDeque::new(),
            jobs: Vec::new(),
            callers: Callers::default(),
            notices: Vec::new(),
            faults: Faults::default(),
            failing_since: None,
            draining: Vec::new(),
            incomplete: Vec::new(),
            outdated: Vec::new(),
        };
        NODES.into_iter().for_each(|node| group.restart(node));
        group
    }

    fn restart(&mut self, me: NodeId) {
        self.restart_with(me, &SHARED);
    }

    /// The running calls go on without their caller.
    fn restart_with(&mut self, me: NodeId, shared: &[&str]) {
        self.outdated.retain(|node| *node != me);
        self.incomplete.retain(|node| *node != me);
        self.incomplete.extend((shared != SHARED).then_some(me));
        self.callers.crashed(me);
        self.draining.retain(|node| *node != me);
        for job in self.jobs.extract_if(.., |job| job.node == me) {
            if let Task::Call { resource, tx, call, .. } = job.task {
                self.outside.late_calls.push((resource, tx, unpacked(&call)));
            }
        }
        let Options { setup, .. } = &self.options;
        let hosted = HostedConfig {
            coordinator: COORDINATOR,
            config: setup.config.clone(),
            shared: shared.iter().copied().map(String::from).collect(),
            roster: setup.roster.clone(),
            limits: setup.limits,
            random: self.outside.dice.seed(),
            leader_timeout: LEADER_TIMEOUT,
            drain_timeout: self.options.drain_timeout,
            max_question_bytes: QUESTION_BYTES,
        };
        let mut config = raft_config(&NODES);
        config.priority = u8::from(self.options.preferred == Some(me));
        let mut member =
            on_raft::Member::new(raft::Member { me, config: config.into() }, COORDINATOR, Arc::new(hosted));
        member.max_pending_steps = self.options.max_pending_steps;
        member.max_level = self.options.max_level;
        if self.options.is_varied {
            crate::generated::on_raft::vary(&mut member, &mut self.outside.dice);
            together::vary(Arc::make_mut(&mut member.machine), &mut self.outside.dice);
        }
        let disk = self.replicas.remove(&me).map(|it| it.disk).unwrap_or_default();
        let mut replica = Node::recover(member, &disk).expect("a replica recovers");
        self.options.max_prepared.inspect(|limit| replica.limit_prepared(SHARED[0].into(), *limit));
        self.options.concurrency.inspect(|limit| replica.limit_concurrent_prepares(SHARED[0].into(), *limit));
        self.replicas.insert(me, Process::new(me, replica, disk, self.outside.dice.fork()));
        self.step(me, Input::Start);
    }

    fn replica(&self, node: NodeId) -> &on_raft::OnRaft<SharedHost> {
        self.replicas[&node].machine.on_raft()
    }

    /// The replica that runs the coordinator, and that all others follow.
    fn leader(&self) -> Option<NodeId> {
        let leader = NODES.into_iter().find(|node| self.replica(*node).machine().is_some())?;
        NODES.iter().all(|node| self.replica(*node).raft().leader() == Some(leader)).then_some(leader)
    }

    fn request(&mut self, node: NodeId, request: Request) {
        self.step(node, Input::Request(request));
    }

    fn ask(&mut self, node: NodeId, question: Question, work: Option<Work>) -> RequestId {
        let id = self.callers.add(node, question.clone(), work, self.outside.now);
        self.request(node, Request::Ask(id, question));
        id
    }

    fn run(&mut self, node: NodeId, branches: &[(&'static str, Work)]) -> RequestId {
        self.ask(node, Question::Run(packed(branches)), Some(branches[0].1))
    }

    /// Steps a replica, and carries out its effects. Returns the transactions that it aborts at a resource.
    fn step(&mut self, node: NodeId, input: InputOf<Node>) -> Vec<TxId> {
        record_input(&input);
        let now = self.outside.now;
        let raft = self.replica(node).raft();
        let term = raft.leader().map(|_| raft.term());
        let is_leaving = raft.transfer_target().is_some() || self.draining.contains(&node);
        self.callers.follows(node, term, now);
        if let Input::Message { message: Stored::Adapter(message), .. } = &input {
            self.callers.received(node, message, self.options.setup.limits.vote_timeout, now);
        }
        self.process(node).step(input, now);
        let mut aborts = Vec::new();
        loop {
            if self.replica(node).raft().is_leader() {
                self.callers.leads(node);
            }
            match self.process(node).next_output(now) {
                None => break,
                Some(Output::Notice(notice)) => {
                    aborts.extend(if let Notice::Call { tx, call: Call::Abort, .. } = notice {
                        Some(tx)
                    } else {
                        None
                    });
                    self.on_notice(node, notice);
                }
                Some(Output::Message(to, message)) => {
                    judge_capabilities(&message);
                    if let Stored::Adapter(message) = &message {
                        let accepts = matches!(message, PeerMessage::Accepted(_));
                        assert!(!accepts || !is_leaving, "a leader that hands over accepts no request");
                        self.callers.sent(node, to, message, now);
                    }
                    self.network.push_back((node, to, self.replicas[&node].machine.origin(), message));
                }
            }
        }
        if !self.replicas[&node].is_up() {
            self.callers.crashed(node);
        }
        self.callers.judge(node, now);
        aborts
    }

    fn process(&mut self, node: NodeId) -> &mut Process<Node> {
        self.replicas.get_mut(&node).unwrap()
    }

    fn on_notice(&mut self, node: NodeId, notice: Notice) {
        let resources = &mut self.outside.resources;
        let name =
            |resource: String| SHARED.into_iter().find(|it| *it == resource).expect("a shared resource");
        let (epoch, task) = match notice {
            Notice::Call { leader_epoch, resource, owner, tx, call, receipt } => {
                assert!(owner.is_shared, "the id of a branch shows that it is shared");
                resources.begin(&resource, owner, tx, &unpacked(&call), receipt.as_deref());
                (leader_epoch, Task::Call { resource: name(resource), slot: owner.slot, tx, call })
            }
            Notice::List { leader_epoch, resource, owner, is_survey } => {
                let ids = resources.list(&resource, owner, is_survey).ids;
                (leader_epoch, Task::List { resource: name(resource), slot: owner.slot, ids })
            }
            Notice::Reported(epoch, step) => (epoch, Task::Reported(step)),
            Notice::Answer(id, result) => {
                let told = Told::new(result);
                let (question, work) = self.callers.answered(id, told.clone(), self.outside.now);
                if let Question::Status(tx) = question {
                    resources.judge_status(tx, &told);
                }
                return work.into_iter().for_each(|work| resources.answered(work, &told));
            }
            Notice::Report(event) => {
                return assert!(
                    !matches!(event, hosted::Event::Unfinished { .. }),
                    "the successor finishes the rest"
                );
            }
            Notice::Group(notice) => {
                assert!(
                    !matches!(notice, on_raft::Notice::RecoveryFailed(_)),
                    "each leader recovers: {notice:?}"
                );
                return self.notices.push((node, notice, self.outside.now));
            }
        };
        self.jobs.push(Job { node, epoch, term: self.replica(node).raft().term(), task });
    }

    fn deliver(&mut self) -> bool {
        let sent = self.outside.network.drain(..);
        self.network.extend(sent.map(|(from, to, message)| (from, to, None, Stored::Main(message))));
        let Some((from, to, origin, message)) = self.network.pop_front() else { return false };
        let is_answer = matches!(message, Stored::Adapter(PeerMessage::Answered(..)));
        if self.faults.isolated.is_some_and(|it| it == from || it == to)
            || (is_answer && self.faults.loses_answers)
        {
            return true;
        }
        if self.faults.unelectable == Some(to)
            && matches!(of_raft(&message), Some(raft::Message::TimeoutNow { .. }))
        {
            return true;
        }
        if let Some(replica) = self.replicas.get_mut(&to) {
            if replica.is_up() && replica.machine.admit_message(from, origin, &message) {
                self.step(to, Input::Message { from, message });
            }
        } else if let (true, Stored::Main(message)) = (to == SERVED.1, message) {
            self.served.receive(from, message, self.outside.now);
            self.served.flush(&mut self.outside);
        }
        true
    }

    /// Ends the jobs that do not hang, and delivers nothing. Returns whether there were any.
    fn complete_jobs(&mut self) -> bool {
        let is_ready = |job: &mut Job| match job.task {
            _ if !self.replicas[&job.node].is_up() => false,
            Task::Call { call: Call::Prepare(_), .. } => !self.faults.prepares_hang,
            Task::Call { .. } => !self.faults.endings_hang,
            _ => true,
        };
        let ready = Vec::from_iter(self.jobs.extract_if(.., is_ready));
        let has_jobs = !ready.is_empty();
        ready.into_iter().for_each(|job| self.complete(job));
        self.served.complete_all(&mut self.outside) || has_jobs
    }

    fn complete(&mut self, Job { node, epoch, term, task }: Job) {
        let is_deposed = self.replica(node).machine().is_none() || self.replica(node).raft().term() != term;
        let mut orphan = None;
        let progress = match task {
            Task::Call { resource, slot, tx, call } => {
                let result = self.outside.resources.perform(resource, tx, &unpacked(&call));
                let may_hold_locks = matches!(result, Ok(CallSuccess { vote: Vote::Yes, .. }) | Err(_));
                orphan = (matches!(call, Call::Prepare(_)) && may_hold_locks).then_some(tx);
                Progress::Returned { slot, tx, call, result }
            }
            Task::List { resource, slot, ids } if resource == SHARED[0] && !is_deposed => {
                let fails = self.faults.blind == Some(node);
                self.failing_since = fails.then(|| self.failing_since.unwrap_or(self.outside.now));
                Progress::Listed(slot, if fails { Err(failure("the list fails".into())) } else { Ok(ids) })
            }
            Task::List { slot, ids, .. } => Progress::Listed(slot, Ok(ids)),
            Task::Reported(step) => Progress::Reported(step),
        };
        let aborts = self.step(node, Input::Request(Request::Progress(epoch, progress)));
        if is_deposed && self.replicas[&node].is_up() {
            assert_eq!(
                aborts,
                Vec::from_iter(orphan),
                "after its leadership, only a late prepare is aborted"
            );
            self.outside.states.extend(orphan.map(|_| "a deposed leader aborts a late prepare"));
        }
    }

    fn settle(&mut self) {
        for _ in 0..10_000 {
            if !self.deliver() && !self.complete_jobs() {
                return;
            }
        }
        panic!("the group comes to rest");
    }

    fn tick(&mut self) {
        self.settle();
        self.outside.now = self.outside.now.after(TICK);
        let now = self.outside.now;
        for node in NODES {
            while let Some(timer) = self.process(node).take_due_timer(now) {
                self.step(node, Input::Timer(timer));
                self.settle();
            }
        }
        self.served.fire_timers(&mut self.outside);
        self.settle();
        self.callers.judge_deadlines(now);
    }

    /// Lets time pass until `is_done`, but no longer than `limit`. Returns whether it is done.
    fn wait_until(&mut self, limit: Duration, is_done: &dyn Fn(&Self) -> bool) -> bool {
        let end = self.outside.now.after(limit);
        self.settle();
        while !is_done(self) && self.outside.now < end {
            self.tick();
        }
        is_done(self)
    }

    fn wait(&mut self, duration: Duration) {
        self.wait_until(duration, &|_| false);
    }

    /// The faults end, and then whatever has begun must end. Returns the leader.
    fn rest(&mut self) -> NodeId {
        self.faults = Faults::default();
        for node in NODES {
            let is_unfit =
                [&self.draining, &self.incomplete, &self.outdated].iter().any(|it| it.contains(&node));
            if !self.replicas[&node].is_up() || is_unfit {
                self.restart(node);
            }
            self.process(node).crash_after = None;
        }
        for (name, tx, call) in std::mem::take(&mut self.outside.late_calls) {
            _ = self.outside.resources.perform(name, tx, &call);
        }
        let is_idle = self.wait_until(30 * SECOND, &|group| {
            let is_settled = |leader| {
                let replica = group.replica(leader);
                replica.level() == group.options.max_level && replica.raft().transfer_target().is_none()
            };
            group.leader().is_some_and(is_settled)
                && group.callers.is_idle()
                && group.outside.resources.unfinished().is_none()
        });
        let unfinished = self.outside.resources.unfinished();
        assert!(
            is_idle,
            "30 s after the faults, all has ended under one leader: {unfinished:?}, {:?}",
            self.callers
        );
        self.notices.clear();
        self.leader().unwrap()
    }
}

fn record_input(input: &InputOf<Node>) {
    match input {
        Input::Request(request) => {
            record(request);
            match request {
                Request::Ask(_, question) => record(question),
                Request::Progress(_, progress) => record(progress),
                _ => {}
            }
        }
        Input::Message { message: Stored::Adapter(PeerMessage::Answered(_, verdict)), .. } => record(verdict),
        _ => {}
    }
}

const fn of_raft(message: &Message<Work>) -> Option<&raft::Message<on_raft::ChangeOf<SharedHost>>> {
    match message {
        Stored::Adapter(PeerMessage::Group(on_raft::Message::Raft(message))) => Some(message),
        _ => None,
    }
}

/// Each layer decides about its own messages.
fn judge_capabilities(message: &Message<Work>) {
    let is_for_old_peers = match message {
        Stored::Adapter(PeerMessage::Group(message)) => {
            on_raft::OnRaft::<SharedHost>::for_peer(message.clone(), Capabilities::NONE).is_some()
        }
        Stored::Main(_) | Stored::Adapter(_) => true,
    };
    let receives = Node::for_peer(message.clone(), Capabilities::NONE).is_some();
    assert_eq!(receives, is_for_old_peers, "whether an old peer gets {message:?}");
    assert_eq!(
        Node::is_urgent(message),
        of_raft(message).is_some_and(raft::Raft::is_urgent),
        "whether {message:?} is urgent"
    );
}

fn packed(branches: &[(&str, Work)]) -> Vec<(String, Packed)> {
    branches.iter().map(|(name, work)| ((*name).into(), Encoding::Postcard.encode(work).unwrap())).collect()
}

fn unpacked(call: &Call<Packed>) -> Call<Work> {
    let decode = |work: &Packed| Arc::new(Encoding::decode(work).expect("the work is unchanged"));
    match call {
        Call::Prepare(work) => Call::Prepare(decode(work)),
        Call::Commit(work) => Call::Commit(decode(work)),
        Call::Abort => Call::Abort,
    }
}
