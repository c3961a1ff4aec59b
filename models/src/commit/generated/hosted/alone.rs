//! A coordinator on one node, with three local and two served resources.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::commit::{Coordinator, Message, Outcome, Participant, TxId, coordinator, participant};
use quorate::durable::Image;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{Error, Main, Notice, Request, Slot};

use super::resources::{Resources, Work};
use super::site::{Asked, Job, Outside, Setup, Site};
use super::told::Told;
use super::{COORDINATOR, RECEIPTS, served_setup};
use crate::commit::generated::process::{SECOND, TICK};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const LOCAL: [&str; 3] = ["a", "c", "e"];
const SERVED: [(&str, NodeId); 2] = [("b", NodeId(12)), ("d", NodeId(11))];
const ALL: [&str; 5] = ["a", "b", "c", "d", "e"];
const EVENTS: u64 = 500;
/// The bound of the journal of the receipts, with any `journal_slack` that we pick.
const RECEIPTS_MAX: usize = 64;

pub(in super::super) const CALLS: Generator = Generator {
    claim: "a hosted coordinator keeps its limits and deadlines, and reports each problem",
    must_reach: &[
        "a transaction waits for a place, and then begins",
        "a transaction gets no place in time",
        "the prepares of two classes wait",
        "a scan aborts an orphan",
        "a survey reports a foreign branch",
        "a served resource reports damage",
        "a hosted resource is written off",
        "a stop dismisses a waiting transaction",
        "finished work is discarded",
        "a receipt outlasts a compaction",
        "a node restarts after a compaction of its receipts",
        "a crash falls between the copy of a receipt and the discard of its original",
        "a branch ends its own transaction",
        "a transaction waits for a congested link",
    ],
    run: |run| (0..2).for_each(|round| run_calls(run, round)),
};

pub(in super::super) const QUEUES: Generator = Generator {
    claim: "only a long and old queue for places refuses a transaction",
    must_reach: &[],
    run: run_queue,
};

pub(in super::super) const REFUSALS: Generator =
    Generator { claim: "a refused transaction leaves nothing behind", must_reach: &[], run: run_refusals };

pub(in super::super) const CLASSES: Generator = Generator {
    claim: "the stalled prepares of one coordinator do not hold up those of another",
    must_reach: &[],
    run: run_classes,
};

/// The messages that are queued for one node, each with its sender and its receiver.
type Link = VecDeque<(NodeId, NodeId, Message<Work>)>;

struct Nodes {
    coordinator: Site<Coordinator<Work>>,
    served: Vec<Site<Participant<Work>>>,
    outside: Outside,
    /// The resources of most transactions, so that each class has several.
    classes: Vec<Vec<&'static str>>,
    /// The calls at this slot hang.
    slow: Option<Slot>,
}

fn run_calls(run: &mut Run, round: u32) {
    let mut nodes = Nodes::new(run.dice());
    let runs_long = round == 0 && nodes.outside.dice.one_in(3);
    let congested_at = (round == 1).then(|| nodes.outside.dice.below(EVENTS));
    for event in 0..EVENTS {
        run.count_events(1);
        if congested_at == Some(event) {
            nodes.congest();
        }
        nodes.act();
        let may_write_off = !runs_long && event > EVENTS / 2 && nodes.outside.resources.lost.is_empty();
        if may_write_off && nodes.outside.dice.one_in(400) {
            nodes.write_off();
        }
    }
    nodes.heal();
    if runs_long {
        nodes.compact_receipts();
    }
    nodes.finish();
    nodes.outside.states.into_iter().for_each(|state| run.reach(state));
}

impl Nodes {
    fn new(mut dice: Dice) -> Self {
        let setup = super::setup(&SERVED, &mut dice);
        let classes = (0..3).map(|_| dice.some_of(&ALL).into_iter().take(3).collect()).collect();
        let resources =
            Resources { has_parallel_prepares: setup.roster.has_parallel_prepares, ..Resources::default() };
        let mut outside = Outside::new(resources, dice);
        let mut serve = |served| Site::start(served_setup(&setup, served), Image::default(), &mut outside);
        let served = SERVED.map(&mut serve).into();
        let coordinator = Site::start(Setup { names: LOCAL.into(), ..setup }, Image::default(), &mut outside);
        Self { coordinator, served, outside, classes, slow: None }
    }

    fn act(&mut self) {
        let outside = &mut self.outside;
        let served = outside.dice.index(SERVED.len());
        match outside.dice.roll(0..=99) {
            0..9 => self.begin(),
            9..40 => disturb(&mut self.coordinator, self.slow, outside),
            40..58 => disturb(&mut self.served[served], self.slow, outside),
            58..70 => (0..outside.network.len()).for_each(|_| self.deliver_any()),
            70..88 => (0..outside.dice.pick(&[1, 1, 2, 5])).for_each(|_| self.tick()),
            88..91 => self.slow = outside.dice.one_in(2).then(|| Slot(outside.dice.pick(&[0, 1, 2, 3]))),
            91 | 92 => {
                if let Some((name, tx, call)) = outside.dice.take(&mut outside.late_calls) {
                    _ = outside.resources.perform(name, tx, &call);
                }
            }
            93 => outside.resources.foreign = outside.dice.some_of(&[1, 2, 3]),
            94 => self.coordinator.limit_prepared(&mut outside.dice),
            95 | 96 => self.query(),
            _ => (0..SERVED.len()).for_each(|served| self.resolve(served)),
        }
    }

    fn begin(&mut self) {
        let dice = &mut self.outside.dice;
        let names = match dice.roll(0..=19) {
            0 => vec![dice.pick(&ALL); 2],
            1 => Vec::new(),
            2..5 => dice.some_of(&ALL),
            5 | 6 => vec!["b", "d"],
            _ => dice.pick(&self.classes),
        };
        for _ in 0..dice.pick(&[1, 1, 2, 6]) {
            let branches = self.outside.resources.plan_any_votes(&names, &mut self.outside.dice);
            self.coordinator.begin(branches, &mut self.outside);
        }
    }

    /// For a while, transactions begin faster than the link to one served resource carries their prepares.
    /// The coordinator may begin a clean stop meanwhile.
    fn congest(&mut self) {
        let (name, node) = self.outside.dice.pick(&SERVED);
        let mut link = Link::new();
        let drains_at = self.outside.dice.roll(8..=24);
        heal(&mut self.coordinator, &mut self.outside);
        self.served.iter_mut().for_each(|site| heal(site, &mut self.outside));
        for tick in 0..20 {
            if tick == drains_at {
                self.coordinator.drain(self.outside.now);
            }
            for _ in 0..3 {
                let other = self.outside.dice.pick(&ALL);
                let names = if other == name { vec![name] } else { vec![name, other] };
                let branches = self.outside.resources.plan_any_votes(&names, &mut self.outside.dice);
                self.coordinator.begin(branches, &mut self.outside);
            }
            // The link delivers in order, and carries one prepare in each tick.
            let prepare = link.iter().position(|it| matches!(it, (.., Message::Prepare { .. })));
            self.outside.network.extend(link.drain(..prepare.map_or(link.len(), |at| at + 1)));
            for _ in 0..3 {
                while self.deliver() {}
                self.served.iter_mut().for_each(|site| _ = site.complete_all(&mut self.outside));
                self.coordinator.complete_all(&mut self.outside);
                self.hold_back(node, &mut link);
            }
            self.tick();
            self.hold_back(node, &mut link);
        }
        self.outside.network.extend(link);
    }

    /// Moves the messages for `node` from the network to the end of `link`.
    fn hold_back(&mut self, node: NodeId, link: &mut Link) {
        link.extend(self.outside.network.iter().filter(|(_, to, _)| *to == node).cloned());
        self.outside.network.retain(|(_, to, _)| *to != node);
    }

    /// Asks about a recent transaction, or about the one of another coordinator that has the same number.
    fn query(&mut self) {
        let branches = &self.outside.resources.branches;
        let Some(tx) = branches.iter().rev().filter_map(|it| it.tx).nth(self.outside.dice.index(4)) else {
            return;
        };
        let tx = TxId { coordinator: self.outside.dice.pick(&[COORDINATOR, COORDINATOR, NodeId(99)]), ..tx };
        let id = self.coordinator.new_caller(Asked::Status(tx));
        self.coordinator
            .submit(Request::Coordinator(coordinator::Request::Query { id, tx }), self.outside.now);
    }

    /// An operator decides a branch at a served resource, or names a transaction that has never begun.
    fn resolve(&mut self, served: usize) {
        use participant::{Refusal, Request::Forget, Request::Resolve};
        let site = &mut self.served[served];
        let tx = TxId { coordinator: COORDINATOR, number: u64::MAX };
        let (request, reason) = match self.outside.dice.roll(0..=7) {
            0 => (Forget { tx }, Refusal::NothingToForget),
            1 => (Resolve { tx, outcome: Outcome::Commit }, Refusal::NotInDoubt),
            _ => return site.resolve(&mut self.outside),
        };
        let id = site.new_caller(Asked::Invalid(reason));
        site.submit(Request::Operator(id, request), self.outside.now);
    }

    fn write_off(&mut self) {
        let name = self.outside.dice.pick(&self.classes[0]);
        self.outside.resources.lost.push(name);
        let participant = self.coordinator.roster.nodes[name];
        let id = self.coordinator.new_caller(Asked::WriteOff(participant));
        let request = coordinator::Request::WriteOff { id, participant };
        self.coordinator.submit(Request::Coordinator(request), self.outside.now);
    }

    /// Delivers, duplicates or loses any message.
    fn deliver_any(&mut self) {
        let Outside { dice, network, .. } = &mut self.outside;
        if network.is_empty() {
            return;
        }
        network.swap(0, dice.index(network.len()));
        match dice.roll(0..=15) {
            0 => _ = network.pop_front(),
            1 => network.push_back(network[0].clone()),
            _ => _ = self.deliver(),
        }
    }

    fn deliver(&mut self) -> bool {
        let Some((from, to, message)) = self.outside.network.pop_front() else { return false };
        if to == COORDINATOR {
            self.coordinator.receive(from, message, self.outside.now);
        } else if let Some(site) = self.served.iter_mut().find(|it| it.setup.me == to) {
            site.receive(from, message, self.outside.now);
        }
        true
    }

    /// No effect waits while time passes, so each deadline is exact.
    fn tick(&mut self) {
        self.coordinator.flush(&mut self.outside);
        self.served.iter_mut().for_each(|site| site.flush(&mut self.outside));
        self.outside.now = self.outside.now.after(TICK);
        self.coordinator.fire_timers(&mut self.outside);
        self.served.iter_mut().for_each(|site| site.fire_timers(&mut self.outside));
    }

    /// Delivers all messages, and ends all jobs.
    fn settle(&mut self) {
        for _ in 0..1000 {
            let mut is_busy = self.coordinator.complete_all(&mut self.outside);
            self.served.iter_mut().for_each(|site| is_busy |= site.complete_all(&mut self.outside));
            while self.deliver() {
                is_busy = true;
            }
            if !is_busy {
                return;
            }
        }
        panic!("the nodes come to rest");
    }

    /// The faults end. No running node restarts, because that would hide a lost timer.
    fn heal(&mut self) {
        heal(&mut self.coordinator, &mut self.outside);
        self.served.iter_mut().for_each(|site| heal(site, &mut self.outside));
        for (name, tx, call) in std::mem::take(&mut self.outside.late_calls) {
            _ = self.outside.resources.perform(name, tx, &call);
        }
        for _ in 0..50 {
            self.settle();
            self.tick();
        }
        self.settle();
        let unfinished = self.outside.resources.unfinished();
        assert!(unfinished.is_none(), "5 s after the faults, no branch holds locks: {unfinished:?}");
    }

    /// One commit fails, while hundreds of later receipts pass through the journal. Then the node restarts.
    fn compact_receipts(&mut self) {
        let outside = &mut self.outside;
        let site = &mut self.coordinator;
        let branches = outside.resources.plan(&["a"]);
        outside.resources.branches[branches[0].1.0].receipt = Some("the oldest receipt".into());
        site.begin(branches, outside);
        site.flush(outside);
        let prepare = site.jobs.pop().expect("an idle resource prepares at once");
        site.complete(prepare, false, outside);
        site.flush(outside);
        let commit = site.jobs.pop().filter(|it| matches!(it, Job::Call(..))).expect("the commit follows");
        site.complete(commit, true, outside);
        for _ in 0..170 {
            site.begin(outside.resources.plan(&["c", "e"]), outside);
            while site.complete_all(outside) {}
        }
        let length = site.process.disk.log(RECEIPTS).count();
        assert!(length <= RECEIPTS_MAX, "the receipts of ended branches are discarded, but {length} remain");
        site.restart(outside);
        outside.states.insert("a receipt outlasts a compaction");
        self.heal();
    }

    /// All resources that are not lost commit a transaction, and each node drains.
    fn finish(&mut self) {
        let lost = self.outside.resources.lost.clone();
        let names = Vec::from_iter(ALL.into_iter().filter(|name| !lost.contains(name)));
        let branches = self.outside.resources.plan(&names);
        self.coordinator.begin(branches, &mut self.outside);
        self.coordinator.drain(self.outside.now);
        self.settle();
        let told = &self.coordinator.last_answer;
        assert!(
            matches!(told, Some(Told::Committed(_))),
            "idle resources commit, but the caller has {told:?}"
        );
        judge_idle(&self.coordinator);
        for site in self.served.iter_mut().filter(|it| !lost.contains(&it.setup.names[0])) {
            site.drain(self.outside.now);
            site.flush(&mut self.outside);
            judge_idle(site);
        }
    }
}

fn disturb<M: Main<Work, Cell: Clone>>(site: &mut Site<M>, slow: Option<Slot>, outside: &mut Outside) {
    if !site.process.is_up() || site.is_drained {
        return site.restart(outside);
    }
    match outside.dice.roll(0..=99) {
        0 | 1 => site.restart(outside),
        2 => site.process.crash_after = Some(outside.dice.roll(1..=12)),
        3 => site.drain(outside.now),
        4..20 => site.carry_out(outside.dice.index(4), outside),
        _ => {
            for _ in 0..outside.dice.pick(&[1, 3, 8]) {
                let Some(job) = outside.dice.take(&mut site.jobs) else { break };
                match job {
                    Job::Call(slot, ..) if slow == Some(slot) => site.jobs.push(job),
                    _ => site.complete(job, outside.dice.one_in(4), outside),
                }
            }
            if let Some(records) = site.records_until_copied_receipt().filter(|_| outside.dice.one_in(3)) {
                site.process.write_pending(records);
                site.process.crash_after = Some(0);
            } else if !outside.dice.one_in(4) {
                site.flush(outside);
            }
        }
    }
}

fn heal<M: Main<Work, Cell: Clone>>(site: &mut Site<M>, outside: &mut Outside) {
    if !site.process.is_up() || site.is_draining {
        site.restart(outside);
    }
    site.process.crash_after = None;
}

fn judge_idle<M: Main<Work, Cell: Clone>>(site: &Site<M>) {
    assert_eq!(site.callers, BTreeMap::new(), "each request is answered");
    assert!(site.contract.is_idle(), "no call remains: {:?}", site.contract);
    assert!(site.is_drained, "{} ends its clean stop", site.setup.me);
}

/// Fills the queue of one class to about 1,024 transactions, and probes it around a tenth of the time that they may wait.
fn run_queue(run: &mut Run) {
    let mut nodes = Nodes::new(run.dice());
    let site = &mut nodes.coordinator;
    // No transaction begins before the first scan.
    while site.complete_all(&mut nodes.outside) {}
    let start = nodes.outside.now.after(SECOND);
    let class = |name: &str| vec![(site.roster.nodes[name], Work(0))];
    let crowded = class("a");
    let other = class("c");
    let old = site.setup.limits.vote_timeout / 5;
    let young = old - Duration::from_nanos(1);
    site.dispatcher.limit_prepared(Slot::of(crowded[0].0).unwrap(), 1);
    for waiting in 0..=1025 {
        run.count_events(1);
        let now = if waiting < 2 { start } else { start.after(young) };
        let request = site.dispatcher.begin(RequestId(waiting), crowded.clone(), now);
        assert_eq!(request.is_some(), waiting == 0, "one transaction has the only place");
        if waiting > 1021 {
            let refuses = |branches, age| {
                matches!(site.dispatcher.check_queue(branches, start.after(age)), Err(Error::Busy))
            };
            let refusals = [refuses(&crowded, old), refuses(&crowded, young), refuses(&other, old)];
            assert_eq!(refusals, [waiting >= 1024, false, false], "the refusals while {waiting} wait");
        }
    }
}

/// Two coordinators send a served resource prepares that name the same participants, and that never return.
fn run_classes(run: &mut Run) {
    let Nodes { mut served, outside, .. } = Nodes::new(run.dice());
    let site = &mut served[0];
    for coordinator in [COORDINATOR, NodeId(99)] {
        for number in 1..=9 {
            run.count_events(1);
            let tx = TxId { coordinator, number };
            let class = [site.setup.me].into_iter().collect();
            let notice = Notice::Prepare { slot: Slot::MAIN, tx, work: Work(0), class };
            let mut actions = Vec::new();
            site.contract.on_notice(&notice);
            site.dispatcher.on_notice(notice, outside.now, &mut actions);
            site.contract.judge(&actions, outside.now);
        }
    }
}

/// No caller sees a leak, so this compares the whole dispatcher.
fn run_refusals(run: &mut Run) {
    let Nodes { coordinator: mut site, mut outside, .. } = Nodes::new(run.dice());
    while site.complete_all(&mut outside) {}
    let idle = site.dispatcher.clone();
    for names in [Vec::new(), vec![outside.dice.pick(&ALL); 2]] {
        run.count_events(1);
        site.begin(outside.resources.plan(&names), &mut outside);
        site.flush(&mut outside);
        let told = site.last_answer.take();
        assert!(matches!(told, Some(Told::Refused(_) | Told::DuplicateResource(_))), "{names:?}: {told:?}");
        assert_eq!(site.dispatcher, idle, "the dispatcher after the refusal of {names:?}");
    }
}
