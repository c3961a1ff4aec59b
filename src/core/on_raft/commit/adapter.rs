//! The pure logic behind a replicated `driver::transactions` coordinator, whose Raft leader calls the
//! resources.
//!
//! The single-node `Host` (see `commit/adapter.rs`, which also defines the terms) runs unchanged on Raft. The
//! coordinator, the participant of each *shared* resource (one that all replicas can reach), and the prefix
//! of the branch ids are all stored in the log. To them, a leader change looks like a crash and a restart.
//! Each leadership has its own dispatcher.
//!
//! # Why a deposed leader does no harm
//! A leader may be deposed without knowing it, and can still reach the resources. But it makes a call only
//! after a log entry that justifies the call is committed.
//!
//! - A **prepare** follows the entry that records the branch as preparing. If the call arrives late, the
//!   successor has already aborted the transaction, and its scan removes the branch.
//! - A **commit or abort** follows the entry with the outcome. If the call arrives late, it duplicates what
//!   the successor does.
//! - An **abort by the scan** follows an entry that was proposed after the listing and that rules out a yes
//!   vote for the branch. So no leader can commit that transaction.
//!
//! The last rule matters because a deposed leader also lists its successor's branches, and takes them all for
//! orphans. It cannot abort them, because its entry never commits.
//!
//! One call needs no entry: if a prepare returns after the leadership that made it has ended, the replica
//! aborts that branch. This is safe because only that prepare could have produced a yes vote, and no leader
//! prepares a branch twice, so the transaction cannot commit. Without this abort, the late branch would hold
//! its locks until the next scan, and so would each late prepare queued behind it.

// | file | concern |
// |---|---|
// | `api.rs` | configuration, requests, notices and messages |
// | `shared.rs` | the host as a machine on Raft |
// | `leading.rs` | the dispatcher of one leadership |
// | `yielding.rs` | a leader that cannot reach a resource |
// | `asking.rs`, `verdict.rs` | requests on their way to the leader, and their answers |

mod api;
mod asking;
mod leading;
mod shared;
mod verdict;
mod yielding;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::time::Duration;

use crate::commit::adapter::{self, Event, Owner, Slot, Stored, Work};
use crate::commit::coordinator::Notice::HeuristicDamage;
use crate::commit::coordinator::Refusal;
use crate::durable::{DurableState, Recover, RecoverError};
use crate::id::{LogId, NodeId};
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin,
};
use crate::on_raft::adapter::forwarding::{Deduplicator, Forwarder};
use crate::on_raft::adapter::yielding::{YIELD, Yielding};
use crate::on_raft::{self, Managed, OnRaft};
use crate::time::{Delay, Time};
use crate::versions::OTHER_STORES;
use crate::wire::Encoding;

pub use api::{
    HostedConfig, LeaderEpoch, Message, Notice, Packed, PeerMessage, Progress, Question, Request, Timer,
};
pub use shared::SharedHost;
pub use verdict::Verdict;

use asking::Asking;
use leading::Leading;

/// How often we check the deadlines of requests and of a shutdown, while there are any.
const TICK: Duration = Duration::from_millis(100);

type Group = Managed<OnRaft<SharedHost>>;
type GroupNotice = <Group as Machine>::Notice;

/// One replica. `W` is the type of work that remote resources receive.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica<W> {
    group: Group,
    hosted_config: Arc<HostedConfig>,
    /// The notices of `group` that are not handled yet. Empty between steps.
    notices: VecDeque<GroupNotice>,
    /// Identifies the current or latest leadership, by counting the leaderships since this process started.
    leader_epoch: LeaderEpoch,
    leading: Option<Leading>,
    /// The names and owners of all resources that any leadership of this process may have called. They
    /// outlive `leading`, so that we can still abort a prepare that returns late.
    called: BTreeMap<Slot, (String, Owner)>,
    /// The limits of prepared branches, by the name of the resource.
    max_prepared: BTreeMap<String, usize>,
    /// The limits of running prepares, by the name of the resource.
    max_concurrent_prepares: BTreeMap<String, usize>,
    asking: Asking,
    deduplicator: Deduplicator,
    stop: Stop,
    yielding: Yielding<Slot>,
    is_ticking: bool,
    work: PhantomData<fn() -> W>,
}

/// The progress of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stop {
    NotRequested,
    /// If we lead, we try to finish our transactions until this deadline. The next leader takes over the
    /// rest.
    Draining(Time),
    Retiring,
}

impl<W: Work> Replica<W> {
    pub fn recover(
        member: on_raft::Member<Arc<HostedConfig>>,
        store: &dyn DurableState<<Self as Machine>::Cell, <Self as Machine>::Entry>,
    ) -> Result<Self, RecoverError> {
        let hosted_config = Arc::clone(&member.machine);
        Ok(Self {
            asking: Asking::new(Forwarder::new(member.raft.me, hosted_config.random)),
            yielding: Yielding::new(member.raft.me, hosted_config.leader_timeout),
            group: Group::recover(member, store, 0)?,
            hosted_config,
            notices: VecDeque::new(),
            leader_epoch: LeaderEpoch(0),
            leading: None,
            called: BTreeMap::new(),
            max_prepared: BTreeMap::new(),
            max_concurrent_prepares: BTreeMap::new(),
            deduplicator: Deduplicator::default(),
            stop: Stop::NotRequested,
            is_ticking: false,
            work: PhantomData,
        })
    }

    pub const fn on_raft(&self) -> &OnRaft<SharedHost> {
        self.group.node()
    }

    /// Bounds the prepared branches of a shared resource, in this leadership and in later ones.
    pub fn limit_prepared(&mut self, resource: String, limit: usize) {
        if let Some(leading) = &mut self.leading {
            leading.limit_prepared(&resource, limit);
        }
        self.max_prepared.insert(resource, limit);
    }

    /// Sets how many prepares a shared resource can serve concurrently. Call it before `Input::Start`.
    pub fn limit_concurrent_prepares(&mut self, resource: String, limit: usize) {
        self.max_concurrent_prepares.insert(resource, limit);
    }

    fn on_request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        match request {
            Request::Ask(id, question) => self.ask(id, question, cx),
            Request::Progress(leader_epoch, progress) => self.on_progress(leader_epoch, progress, cx),
            Request::LimitPrepared { resource, limit } => self.limit_prepared(resource, limit),
            Request::ChangeMembers { id, changes } => {
                self.step_group(Input::Request(on_raft::Request::ChangeMembers { id, changes }), cx);
            }
            Request::TransferLeadership { id, to } => {
                self.step_group(Input::Request(on_raft::Request::TransferLeadership { id, to }), cx);
            }
            Request::Damaged { log, index } => {
                self.step_group(Input::Request(on_raft::Request::Damaged { log, index }), cx);
            }
            Request::Drain if self.stop == Stop::NotRequested => {
                self.stop = Stop::Draining(cx.now().after(self.hosted_config.drain_timeout));
                if let Some(leading) = &mut self.leading {
                    leading.backlog.push_back(adapter::Request::Drain);
                }
            }
            Request::Drain => {}
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let message = match message {
            // Convert the message to the coordinator's work type. Dropping the work is harmless, because a
            // coordinator rejects any message that carries work without reading it.
            Stored::Main(message) => message.convert_work(|_| Some(Vec::new())).map(on_raft::Message::Inner),
            Stored::Adapter(PeerMessage::Group(message)) => Some(message),
            Stored::Adapter(PeerMessage::Ask(attempt, question)) => {
                return self.on_ask(from, attempt, question, cx);
            }
            Stored::Adapter(PeerMessage::Accepted(attempt)) => return self.on_accepted(attempt, cx.now()),
            Stored::Adapter(PeerMessage::Declined(attempt)) => return self.on_declined(attempt),
            Stored::Adapter(PeerMessage::Answered(attempt, verdict)) => {
                return self.on_answered(attempt, verdict.into_result(), cx);
            }
        };
        if let Some(message) = message {
            self.step_group(Input::Message { from, message }, cx);
        }
    }

    /// Steps Raft and the host, and queues their notices for `settle`.
    ///
    /// The queued notices of the host come from committed steps, so the dispatcher may handle them without
    /// waiting for our own fsync. The resource calls that result are emitted with `cx.notify`, so they still
    /// wait for it.
    fn step_group<C: Context<Self>>(&mut self, input: InputOf<Group>, cx: &mut C) {
        self.group.set_yielded(self.yielding.has_yielded(cx.now()));
        let notices = &mut self.notices;
        let emit = |effect: EffectOf<Group>, cx: &mut C| match effect {
            Effect::Persist(record) => cx.persist(record),
            Effect::Send { to, message: on_raft::Message::Inner(message), release } => {
                // Decoding should not fail, because `is_deliverable` checked the work before the transaction
                // began.
                if let Some(message) = message.convert_work(|work| Encoding::decode(&work).ok()) {
                    cx.emit(Effect::Send { to, message: Stored::Main(message), release });
                }
            }
            Effect::Send { to, message, release } => {
                cx.emit(Effect::Send { to, message: Stored::Adapter(PeerMessage::Group(message)), release });
            }
            Effect::SetTimer { timer, after } => cx.set_timer(Timer::Group(timer), after),
            Effect::CancelTimer(timer) => cx.cancel_timer(Timer::Group(timer)),
            // Report damage here and not in `settle`, where the report would wait for our own fsync while
            // the followers may already store the end of the transaction. `notify_immediate` is safe: the
            // report only passes on what a remote resource has stored on its own disk.
            Effect::Notify {
                notice:
                    on_raft::Notice::Inner(adapter::Notice::Coordinator(HeuristicDamage {
                        tx,
                        participant,
                        heuristic_outcome,
                    })),
                ..
            } => cx.notify_immediate(Notice::Report(Event::HeuristicDamage {
                tx,
                participant,
                heuristic_outcome,
            })),
            Effect::Notify { notice, .. } => notices.push_back(notice),
            Effect::Load { log, from, upto } => cx.emit(Effect::Load { log, from, upto }),
        };
        self.group.step(input, &mut InnerContext::<Self, _, _, <Group as Machine>::Message>::new(cx, emit));
    }

    /// Passes notices from the group to the dispatcher, and requests back, until neither has anything left to
    /// do.
    fn settle(&mut self, cx: &mut impl Context<Self>) {
        // Once the log has refused a request as full, don't try the backlog again in this step. Only a later
        // input can free up capacity.
        let mut has_room = true;
        loop {
            while let Some(notice) = self.notices.pop_front() {
                match notice {
                    on_raft::Notice::Inner(notice) => self.on_host_notice(notice, cx),
                    on_raft::Notice::LeadershipGained { .. } => self.begin_leading(),
                    on_raft::Notice::LeadershipLost { .. } => self.end_leading(cx),
                    on_raft::Notice::Full { request } => has_room &= self.on_full(request, cx),
                    // Drop the refused request. The leadership is ending, and `end_leading` answers all its
                    // callers.
                    on_raft::Notice::NotLeader { .. } => {}
                    notice => cx.notify(Notice::Group(notice)),
                }
            }
            self.send_questions(cx);
            let next = self.leading.as_mut().filter(|_| has_room).and_then(|it| it.backlog.pop_front());
            if let Some(request) = next {
                self.step_group(Input::Request(on_raft::Request::Inner(request)), cx);
            } else if matches!(self.stop, Stop::Draining(end) if self.leading.is_none() || end <= cx.now()) {
                self.stop = Stop::Retiring;
                self.step_group(Input::Request(on_raft::Request::Retire), cx);
            } else if let Some(to) = self.take_due_transfer(cx.now()) {
                let transfer = on_raft::Request::TransferLeadership { id: YIELD, to };
                self.step_group(Input::Request(transfer), cx);
            } else {
                return;
            }
        }
    }
}

impl<W: Work> Machine for Replica<W> {
    type Config = ();
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request;
    type Cell = <Group as Machine>::Cell;
    type Entry = <Group as Machine>::Entry;
    type Notice = Notice;

    const CAPABILITIES: Capabilities = Group::CAPABILITIES;

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        match message {
            Stored::Main(message) => crate::commit::Coordinator::for_peer(message, peer).map(Stored::Main),
            Stored::Adapter(PeerMessage::Group(message)) => {
                Group::for_peer(message, peer).map(|message| Stored::Adapter(PeerMessage::Group(message)))
            }
            Stored::Adapter(PeerMessage::Answered(attempt, Verdict::Refused(Refusal::StoreReplaced)))
                if !peer.contains(OTHER_STORES) =>
            {
                Some(Stored::Adapter(PeerMessage::Answered(attempt, Verdict::Busy)))
            }
            Stored::Adapter(_) => Some(message),
        }
    }

    fn damage_request(log: LogId, index: u64) -> Option<Request> {
        Some(Request::Damaged { log, index })
    }

    fn origin(&self) -> Option<Origin> {
        self.group.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message<W>) -> bool {
        match message {
            // Remote resources are not members of the group, so the group's identity check does not apply to
            // them.
            Stored::Main(_) => true,
            Stored::Adapter(PeerMessage::Group(message)) => self.group.admit_message(from, origin, message),
            // Check the sender's cluster identity, so that another cluster with the same node ids cannot run
            // its transactions here.
            Stored::Adapter(_) => self.group.admit_replica(from, origin),
        }
    }

    fn is_urgent(message: &Message<W>) -> bool {
        matches!(message, Stored::Adapter(PeerMessage::Group(message)) if Group::is_urgent(message))
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => self.step_group(Input::Start, cx),
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Timer(Timer::Group(timer)) => self.step_group(Input::Timer(timer), cx),
            Input::Timer(Timer::Tick) => {
                self.is_ticking = false;
                self.expire_questions(cx);
            }
            Input::Request(request) => self.on_request(request, cx),
            Input::Loaded { log, from, entries } => self.step_group(Input::Loaded { log, from, entries }, cx),
        }
        self.settle(cx);
        let has_deadlines = !self.asking.is_empty() || matches!(self.stop, Stop::Draining(_));
        if has_deadlines && !self.is_ticking {
            self.is_ticking = true;
            cx.set_timer(Timer::Tick, Delay::exactly(TICK));
        }
    }
}
