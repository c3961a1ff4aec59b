//! One node with its host and its dispatcher, as the driver connects them. The contract judges each step of the dispatcher.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quorate::commit::{Config, Message, Mode, Outcome, TxId, coordinator, participant};
use quorate::durable::Record;
use quorate::id::{NodeId, RequestId};
use quorate::internal::commit::{
    Action, AfterReport, Call, CallLimits, Catalog, Dispatcher, Host, Main, Notice, Owner, Request, Roster,
    Slot, Stored,
};
use quorate::ledger;
use quorate::machine::{Capabilities, Input, InputOf, Machine};
use quorate::time::Time;

use super::RECEIPTS;
use super::contract::Contract;
use super::resources::{Listing, Resources, Work, failure};
use super::told::Told;
use crate::commit::generated::process::{DiskOf, Output, Process};
use crate::generated::dice::Dice;
use crate::generated::inputs::record;

/// All that outlasts the crash of a node.
pub(super) struct Outside {
    pub(super) dice: Dice,
    pub(super) now: Time,
    pub(super) resources: Resources,
    pub(super) network: VecDeque<(NodeId, NodeId, Message<Work>)>,
    /// The calls of crashed nodes, which their resources may still carry out.
    pub(super) late_calls: Vec<(&'static str, TxId, Call<Work>)>,
    pub(super) states: BTreeSet<&'static str>,
}

#[derive(Clone)]
pub(super) struct Setup {
    pub(super) me: NodeId,
    pub(super) config: Config,
    /// The local resources, or the served one.
    pub(super) names: Vec<&'static str>,
    pub(super) is_served: bool,
    /// It lacks the local resources.
    pub(super) roster: Roster,
    pub(super) limits: CallLimits,
    pub(super) replicas: BTreeMap<NodeId, NodeId>,
}

/// Something that the dispatcher has asked the driver for.
pub(super) enum Job {
    Call(Slot, TxId, Call<Work>),
    List(Slot, Listing),
    Reported(AfterReport),
}

/// A request that waits for its answer.
#[derive(Debug, PartialEq)]
pub(super) enum Asked {
    /// A transaction, with the work of one of its branches unless it has none.
    Run(Option<Work>),
    Status(TxId),
    WriteOff(NodeId),
    Resolve(TxId),
    /// An operator's request that must be refused for this reason.
    Invalid(participant::Refusal),
}

pub(super) struct Site<M: Main<Work>> {
    pub(super) setup: Setup,
    pub(super) process: Process<Host<Work, M>>,
    pub(super) dispatcher: Dispatcher<Work>,
    pub(super) contract: Contract,
    pub(super) roster: Arc<Roster>,
    names: BTreeMap<Slot, &'static str>,
    pub(super) jobs: Vec<Job>,
    pub(super) callers: BTreeMap<RequestId, Asked>,
    pub(super) last_answer: Option<Told>,
    requests: u64,
    /// The transactions that the coordinator has not forgotten, each with its outcome once that is announced.
    open: BTreeMap<TxId, Option<Outcome>>,
    pub(super) is_draining: bool,
    pub(super) is_drained: bool,
}

impl<M: Main<Work, Cell: Clone>> Site<M> {
    /// Starts on `disk`, with new limits.
    pub(super) fn start(mut setup: Setup, disk: DiskOf<Host<Work, M>>, outside: &mut Outside) -> Self {
        let dice = &mut outside.dice;
        let mut catalog = Catalog::load(&disk, dice.seed()).expect("the catalog loads");
        dice.shuffle(&mut setup.names);
        let mut assign = |name| if setup.is_served { Slot::MAIN } else { catalog.assign(name).unwrap() };
        let names = BTreeMap::from_iter(setup.names.iter().map(|name| (assign(name), *name)));
        let mut roster = setup.roster.clone();
        roster.nodes.extend(catalog.slots().map(|(name, slot)| (name.into(), slot.node())));
        let roster = Arc::new(roster);
        let mut config = setup.config.clone();
        config.members.extend(catalog.slots().map(|(_, slot)| slot.node()));
        config.members.sort_unstable();
        let config = Arc::new(config);
        let store = catalog.store;
        let mut host =
            Host::recover(setup.me, &config, catalog, names.keys().copied(), &disk).expect("it recovers");
        host.track_shapes(&disk).expect("an unchanged type of work is accepted");
        host.set_replicas(setup.replicas.clone());
        let owners =
            names.iter().map(|(&slot, &name)| (name.into(), Owner { store, slot, is_shared: false }));
        let dispatcher = Dispatcher::new(&host, owners, roster.clone(), setup.limits);
        let mut site = Self {
            contract: Contract::new(setup.limits),
            process: Process::new(setup.me, host, disk, dice.fork()),
            setup,
            dispatcher,
            roster,
            names,
            jobs: Vec::new(),
            callers: BTreeMap::new(),
            last_answer: None,
            requests: 0,
            open: BTreeMap::new(),
            is_draining: false,
            is_drained: false,
        };
        site.attach_resources(&config, outside);
        site.process.step(Input::Start, outside.now);
        site
    }

    fn attach_resources(&mut self, config: &Arc<Config>, outside: &mut Outside) {
        let slots = Vec::from_iter(self.names.keys().copied());
        let running =
            Host::<Work, M>::running_slots(self.setup.me, config, &slots, &self.process.disk).unwrap();
        for slot in slots {
            let name = self.names[&slot];
            let participant = self.process.machine.participant(slot);
            assert_eq!(participant.is_some(), running.contains(&slot), "whether {name} runs");
            let Some(participant) = participant else {
                assert!(outside.resources.lost.contains(&name), "{name} runs, unless it is written off");
                continue;
            };
            let concurrency = outside.dice.one_in(2).then(|| outside.dice.pick(&[0, 1, 2, 3, 4, 5, 9]));
            self.contract.attach(slot, participant, concurrency);
            concurrency.inspect(|limit| self.dispatcher.limit_concurrent_prepares(slot, *limit));
        }
        if !self.setup.is_served && !outside.dice.one_in(3) {
            (0..4).for_each(|_| self.limit_prepared(&mut outside.dice));
        }
    }

    pub(super) fn limit_prepared(&mut self, dice: &mut Dice) {
        let slot = dice.pick(&Vec::from_iter(self.names.keys().copied()));
        let limit = dice.pick(&[1, 2, 3, 4, 7, 12]);
        self.dispatcher.limit_prepared(slot, limit);
        self.contract.limit_prepared(slot, limit);
    }

    /// Crashes or stops, and starts again. The running calls go on without their caller.
    pub(super) fn restart(&mut self, outside: &mut Outside) {
        if self.process.is_up() && outside.dice.one_in(2) {
            self.contract.stop();
            self.dispatch(outside, &mut |dispatcher, out| dispatcher.stop(out));
        }
        for job in self.jobs.drain(..) {
            if let Job::Call(slot, tx, call) = job {
                outside.late_calls.push((self.names[&slot], tx, call));
            }
        }
        self.process.write_pending(outside.dice.pick(&[0, 0, 1, 2, 99]));
        self.note_compaction_of_receipts(outside);
        let mut disk = std::mem::take(&mut self.process.disk);
        if outside.dice.one_in(2) {
            let slots = Vec::from_iter(self.names.keys().copied());
            let running = outside.dice.some_of(&slots);
            let is_discarded = super::finished::discard::<M>(&mut disk, &slots, &running);
            outside.states.extend(is_discarded.then_some("finished work is discarded"));
        }
        *self = Self::start(self.setup.clone(), disk, outside);
    }

    /// If a compaction of receipts has made a copy that is not durable yet, the number of pending records up
    /// to and including it. A crash at a random effect would hardly ever fall between the copy and the
    /// discard.
    pub(super) fn records_until_copied_receipt(&self) -> Option<usize> {
        let records = self.process.pending_records();
        let appends = Vec::from_iter(records.map(|it| matches!(it, Record::Append { log: RECEIPTS, .. })));
        // Each new receipt is followed by its vote, so the second of two adjacent receipts is a copy.
        appends.windows(2).position(|pair| pair == [true, true]).map(|first| first + 2)
    }

    /// Reports how far the compaction of receipts has got on the disk from which this node will restart.
    fn note_compaction_of_receipts(&self, outside: &mut Outside) {
        let mut branches = BTreeSet::new();
        for (index, entry) in self.process.disk.log(RECEIPTS) {
            let Stored::Adapter(Stored::Adapter(receipt)) = entry else {
                panic!("entry {index} is no receipt")
            };
            if branches.is_empty() && index > 1 {
                outside.states.insert("a node restarts after a compaction of its receipts");
            }
            if !branches.insert((receipt.slot, receipt.tx)) {
                outside
                    .states
                    .insert("a crash falls between the copy of a receipt and the discard of its original");
            }
        }
    }

    /// Carries out effects, until `most` have left the host.
    pub(super) fn carry_out(&mut self, most: usize, outside: &mut Outside) {
        for _ in 0..most {
            match self.process.next_output(outside.now) {
                None => return,
                Some(Output::Message(to, message)) => {
                    Self::judge_capabilities(&message);
                    outside.network.push_back((self.setup.me, to, message));
                }
                Some(Output::Notice(notice)) => {
                    let now = outside.now;
                    self.judge_notice(&notice, &mut outside.resources);
                    self.contract.on_notice(&notice);
                    self.dispatch(outside, &mut |dispatcher, out| {
                        dispatcher.on_notice(notice.clone(), now, out);
                    });
                }
            }
        }
    }

    pub(super) fn flush(&mut self, outside: &mut Outside) {
        self.carry_out(usize::MAX, outside);
    }

    pub(super) fn fire_timers(&mut self, outside: &mut Outside) {
        self.flush(outside);
        while let Some(timer) = self.process.take_due_timer(outside.now) {
            self.process.step(Input::Timer(timer), outside.now);
            self.flush(outside);
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message<Work>, now: Time) {
        let declined = match message.clone() {
            Message::Declined { tx, reason } => Some(Notice::Declined { tx, from, reason }),
            _ => None,
        };
        let is_up = self.process.is_up();
        let outputs = self.process.step_and_peek(Input::Message { from, message }, now);
        let mut notices = outputs
            .filter_map(|it| if let ledger::Output::Notify(notice) = it { Some(notice) } else { None });
        if self.setup.is_served && self.is_draining {
            assert!(
                !notices.any(|it| matches!(it, Notice::Prepare { .. })),
                "a draining resource takes no new work"
            );
        } else if declined.is_some() && is_up {
            assert_eq!(notices.next(), declined.as_ref(), "the coordinator learns the reason for a vote");
        }
    }

    /// The id for a request that must be answered.
    pub(super) fn new_caller(&mut self, asked: Asked) -> RequestId {
        self.requests += 1;
        self.callers.insert(RequestId(self.requests), asked);
        RequestId(self.requests)
    }

    pub(super) fn begin(&mut self, branches: Vec<(&'static str, Work)>, outside: &mut Outside) {
        if !self.process.is_up() || self.is_draining {
            return;
        }
        let ordered = self.roster.order(branches.clone()).expect("each name is known");
        let id = self.new_caller(Asked::Run(branches.first().map(|(_, work)| *work)));
        let now = outside.now;
        self.contract.begin(id, branches.len(), now);
        self.dispatch(outside, &mut |dispatcher, out| {
            dispatcher.check_queue(&ordered, now).expect("a short queue refuses nothing");
            out.extend(dispatcher.begin(id, ordered.clone(), now).map(Action::Request));
        });
    }

    pub(super) fn drain(&mut self, now: Time) {
        self.is_draining = true;
        self.submit(Request::Drain, now);
    }

    /// Ends a job. A prepare fails only if that is planned.
    pub(super) fn complete(&mut self, job: Job, fails: bool, outside: &mut Outside) {
        if !self.process.is_up() {
            return self.jobs.push(job);
        }
        let now = outside.now;
        match job {
            Job::Call(slot, tx, call) => {
                let result = if fails && !matches!(call, Call::Prepare(_)) {
                    Err(failure("the call fails".into()))
                } else {
                    outside.resources.perform(self.names[&slot], tx, &call)
                };
                self.contract.returned(slot, tx, result.as_ref().ok().map(|it| it.vote));
                self.dispatch(outside, &mut |it, out| {
                    it.returned(slot, tx, call.clone(), result.clone(), out);
                });
            }
            Job::List(slot, listing) => {
                let ids = if fails { Err(failure("the list fails".into())) } else { Ok(listing.ids.clone()) };
                self.contract.listed(slot, (!fails).then_some(&listing), now);
                self.dispatch(outside, &mut |dispatcher, out| dispatcher.listed(slot, ids.clone(), now, out));
            }
            Job::Reported(step) => {
                record(&step);
                if let AfterReport::AbortOrphan(slot, tx) = step {
                    self.contract.instruct(slot, tx);
                }
                self.dispatch(outside, &mut |dispatcher, out| dispatcher.reported(step, out));
            }
        }
    }

    /// Ends the current jobs. Returns whether there were any.
    pub(super) fn complete_all(&mut self, outside: &mut Outside) -> bool {
        self.flush(outside);
        let has_jobs = !self.jobs.is_empty() && self.process.is_up();
        for job in std::mem::take(&mut self.jobs) {
            self.complete(job, false, outside);
        }
        self.flush(outside);
        has_jobs
    }

    fn dispatch(&mut self, outside: &mut Outside, step: &mut Step<'_>) {
        let mut actions = Vec::new();
        step(&mut self.dispatcher, &mut actions);
        self.contract.judge(&actions, outside.now);
        outside.states.extend(self.contract.states.drain(..));
        for action in actions {
            match action {
                Action::Submit(slot, request) => {
                    self.submit(Request::Participant(slot, request), outside.now);
                }
                Action::Request(request) => self.submit(request, outside.now),
                Action::Call { owner, tx, call, receipt } => {
                    outside.resources.begin(self.names[&owner.slot], owner, tx, &call, receipt.as_deref());
                    self.jobs.push(Job::Call(owner.slot, tx, call));
                }
                Action::List(owner) => {
                    let is_survey = self.dispatcher.is_surveying(owner.slot);
                    let listing = outside.resources.list(self.names[&owner.slot], owner, is_survey);
                    self.jobs.push(Job::List(owner.slot, listing));
                }
                Action::Report(_) => {}
                Action::Reported(step) => self.jobs.push(Job::Reported(step)),
                Action::Answer(id, result) => {
                    let told = Told::new(result);
                    let asked = self.callers.remove(&id).expect("each request is answered once");
                    self.judge_answer(&asked, &told, outside);
                    self.last_answer = Some(told);
                }
                Action::Drained => {
                    assert!(
                        self.is_draining && self.open.is_empty(),
                        "a clean stop waits for {:?}",
                        self.open
                    );
                    self.is_drained = true;
                }
            }
        }
    }

    /// An operator decides the latest branch that holds locks at this served resource, if there is one.
    pub(super) fn resolve(&mut self, outside: &mut Outside) {
        let outcome = outside.dice.pick(&[Outcome::Commit, Outcome::Abort]);
        let Some(tx) = outside.resources.guess(self.setup.names[0], outcome) else { return };
        let id = self.new_caller(Asked::Resolve(tx));
        self.submit(Request::Operator(id, participant::Request::Resolve { tx, outcome }), outside.now);
    }

    pub(super) fn submit(&mut self, request: Request<Work>, now: Time) {
        record(&request);
        let declined = match request.clone() {
            Request::Decline { tx, reason } => Some(Message::Declined { tx, reason }),
            _ => None,
        };
        let input: InputOf<Host<Work, M>> = Input::Request(request);
        let mut outputs = self.process.step_and_peek(input, now);
        if let Some(declined) = declined {
            let is_sent =
                outputs.any(|it| matches!(it, ledger::Output::Send { message, .. } if *message == declined));
            assert!(is_sent, "{declined:?} is sent");
        }
    }
}

type Step<'a> = dyn FnMut(&mut Dispatcher<Work>, &mut Vec<Action<Work>>) + 'a;

/// The judges of the host.
impl<M: Main<Work, Cell: Clone>> Site<M> {
    fn judge_capabilities(message: &Message<Work>) {
        let is_new = matches!(message, Message::Declined { .. });
        let receives = |peer| Host::<Work, M>::for_peer(message.clone(), peer).is_some();
        assert_eq!(receives(Capabilities::NONE), !is_new, "whether an old peer gets {message:?}");
        assert!(receives(Host::<Work, M>::CAPABILITIES), "a new peer gets {message:?}");
    }

    fn judge_answer(&self, asked: &Asked, told: &Told, outside: &mut Outside) {
        let resources = &mut outside.resources;
        match *asked {
            Asked::Run(None) => assert!(!matches!(told, Told::Committed(_)), "nothing can commit"),
            Asked::Run(Some(work)) => {
                resources.answered(work, told);
                if resources.judge_retry(work, told, &self.setup.names) {
                    outside.states.insert("a branch ends its own transaction");
                }
            }
            // Notices keep their order, so those before the answer determine it.
            Asked::Status(tx) => match (self.open.get(&tx), told) {
                (None, Told::Forgotten) | (Some(None), Told::Undecided) => {}
                (Some(Some(announced)), Told::Decided(outcome, awaited)) if announced == outcome => {
                    let mut holders = self.awaited_commits(resources).filter(|(other, _)| *other == tx);
                    let unnamed = holders.find(|(_, name)| {
                        !resources.lost.contains(name) && !awaited.iter().any(|it| it == name)
                    });
                    assert_eq!(unnamed, None, "{told:?} names each resource that has yet to commit");
                }
                (known, _) => panic!("{told:?} is not the status of {tx}, which is {known:?}"),
            },
            Asked::WriteOff(node) => {
                assert!(
                    matches!(told, Told::Report(it, _) if *it == node),
                    "{told:?} is no report on {node}"
                );
            }
            Asked::Resolve(tx) => resources.guess_answered(self.setup.names[0], tx, told),
            Asked::Invalid(reason) => assert_eq!(*told, Told::NotResolved(reason)),
        }
    }

    fn judge_notice(&mut self, notice: &Notice<Work>, resources: &mut Resources) {
        use coordinator::Notice::{Begun, Decided, Forgotten, WrittenOff};
        match *notice {
            Notice::Prepare { work, ref class, .. } => {
                let is_class = class.len() == resources.siblings(work).count() && class.is_sorted();
                assert!(is_class, "a prepare names all its participants, not {class:?}");
            }
            Notice::LacksVote(tx, node) => {
                let name = self.roster.name(node);
                let is_local = self.setup.names.contains(&name.as_str());
                let has_agreed = resources.find(&name, tx).is_some_and(|it| it.has_agreed);
                assert!(!is_local || !has_agreed, "{tx} does not blame {name}, which has agreed");
                resources.learn(tx, Outcome::Abort);
            }
            Notice::Coordinator(Begun { tx, .. }) => _ = self.open.insert(tx, None),
            Notice::Coordinator(Decided { tx, outcome }) => {
                self.open.insert(tx, Some(outcome));
                resources.learn(tx, outcome);
            }
            Notice::Coordinator(Forgotten { tx }) => {
                self.open.remove(&tx);
                let mut holders = self.awaited_commits(resources).filter(|(other, _)| *other == tx);
                let holder = holders.find(|(_, name)| !resources.lost.contains(name));
                assert_eq!(holder, None, "a commit is retained until each resource has carried it out");
            }
            Notice::Coordinator(WrittenOff { ref report, .. }) => {
                let name = self.roster.name(report.participant);
                for (tx, _) in self.awaited_commits(resources).filter(|(_, other)| *other == name) {
                    assert!(
                        report.transactions.contains(&(tx, Some(Outcome::Commit))),
                        "{report:?} has {tx}"
                    );
                }
                for (tx, outcome) in &report.transactions {
                    resources.learn(*tx, outcome.expect("a hosted coordinator decides itself"));
                }
            }
            _ => {}
        }
    }

    /// The branches of committed transactions that still hold locks, and that no presumption covers.
    fn awaited_commits(&self, resources: &Resources) -> impl Iterator<Item = (TxId, &'static str)> {
        let holders = resources.branches.iter().filter(|it| it.holds_locks && it.guess.is_none());
        holders.filter_map(move |branch| {
            let tx = branch.tx.filter(|tx| resources.outcomes.get(tx) == Some(&Outcome::Commit))?;
            let remote =
                resources.siblings(branch.first).filter(|it| !self.setup.names.contains(&it.resource));
            let count = resources.siblings(branch.first).count();
            let is_presumed =
                self.roster.mode == Mode::PresumedCommit && count > 1 && remote.count() == count;
            (!is_presumed).then_some((tx, branch.resource))
        })
    }
}
