//! The workload of a replicated counter: the shipped client with its retries and sessions, and an operator.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::replicated::client::{
    Attempts, RetrySchedule, RetryTiming, SessionClient, SessionWrite, WriteStep,
};
use quorate::internal::replicated::{Asked, Stopping};
use quorate::raft::{self, Index, MemberChange, Status, StoreId};
use quorate::replicated::{Config, Error, Member};
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;

use super::monitor::Monitor;
use crate::replicated::counter::page;
use crate::replicated::{Increment, Node, Notice, Request};
use crate::targets::cluster::{Checked, Cluster, DiskOf, Requests, Workload};

const AGREEMENT: &str = "all replicas apply the same commands in the same order";
const ONCE: &str = "a command runs at most once, however often the client repeats it";
const NOT_APPLIED: &str = "a command that fails as not applied never runs";
const RESPONSE: &str = "a response is that of its own command";
const LINEARIZABLE: &str = "a read sees every write that was acknowledged before it";
const PAGE: &str = "a page reads back as it was sealed";
const ONE_ANSWER: &str = "a request is answered once, by its own node";

const SESSION_TIMEOUT_MS: u32 = 2000;

pub(super) struct Service {
    pub(super) config: Config,
    /// The voters of the configuration have the lowest ids. The other nodes wait to be added.
    pub(super) nodes: u64,
    /// The longest state of any replica.
    pub(super) history: Vec<Increment>,
    /// The highest value of the counter that a caller has received.
    acknowledged: usize,
    /// That value when the faults ended.
    before_healing: Option<usize>,
    not_applied: Vec<Increment>,
    client: SessionClient,
    calls: BTreeMap<RequestId, Call>,
    awaited: BTreeMap<RequestId, (NodeId, Asked, Purpose)>,
    outbox: Requests<Node>,
    last_id: u64,
    stores: BTreeMap<NodeId, StoreId>,
    monitors: BTreeMap<NodeId, Monitor>,
}

/// A read or a write, across its attempts.
struct Call {
    /// `None` for a read.
    command: Option<Increment>,
    session: Option<SessionWrite>,
    attempts: Attempts,
    schedule: RetrySchedule,
    node: NodeId,
    /// When the next attempt begins. `None` while one is unanswered.
    due: Option<Time>,
    acknowledged_before: usize,
}

#[derive(Clone, Copy)]
enum Purpose {
    Call(RequestId),
    Session,
    /// The page that the entry at this index has sealed.
    Page(Index),
    Other,
}

/// Runs a counter on one to three voters and a spare node, under faults.
///
/// # Errors
/// The violated property.
#[inline]
pub fn cluster(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(&[transport, size]) = u.bytes(2) else { return Ok(0) };
    let voters = [3, 3, 2, 1][usize::from(size % 4)];
    let Ok(config) = arbitrary_config(&mut u, voters) else { return Ok(0) };
    let nodes = voters + 1;
    let disks = vec![DiskOf::<Node>::default(); to_usize(nodes)];
    Cluster::start(Service::new(config, nodes), disks, transport)?.run(&mut u)
}

/// A configuration whose limits a few commands reach.
pub(super) fn arbitrary_config(u: &mut Unstructured<'_>, voters: u64) -> Drawn<Config> {
    let switches: u16 = u.arbitrary()?;
    let either = |bit: u8, usual: usize, small: usize| if switches >> bit & 1 == 1 { small } else { usual };
    let mut config = Config::new(raft::Config::new(ClusterId(1), (0..voters).map(NodeId)));
    config.raft.max_command_bytes = 100;
    config.raft.max_append_bytes = either(0, 1000, 6);
    config.raft.max_chunk_bytes = either(1, 1000, 24);
    config.raft.max_cached_entries = either(2, 1000, 2);
    config.raft.max_uncommitted_entries = either(3, 1000, 4);
    config.raft.trailing_entries = either(4, 4, 0) as u64;
    config.raft.lease = Duration::from_millis(either(5, 0, 150) as u64);
    config.compact_after_bytes = either(6, 1 << 20, 100) as u64;
    config.max_pending_requests = either(7, 64, 2);
    config.max_calls_per_step = either(8, 64, 1);
    config.max_session_bytes = either(9, 1000, 1) as u64;
    config.retry_interval = Duration::from_millis(100);
    config.request_timeout = Duration::from_millis(500);
    config.clock_interval = Duration::from_millis(250);
    config.sessions.timeout_ms = SESSION_TIMEOUT_MS;
    config.sessions.max_responses = u.int_in_range(1..=4)?;
    config.sessions.max_sessions = u.int_in_range(1..=4)?;
    Ok(config)
}

impl Service {
    pub(super) fn new(config: Config, nodes: u64) -> Self {
        let client = SessionClient::new(Duration::from_millis((SESSION_TIMEOUT_MS / 4).into()));
        let client = client.with_max_responses(config.sessions.max_responses);
        Self {
            config,
            nodes,
            history: Vec::new(),
            acknowledged: 0,
            before_healing: None,
            not_applied: Vec::new(),
            client,
            calls: BTreeMap::new(),
            awaited: BTreeMap::new(),
            outbox: Vec::new(),
            last_id: 0,
            stores: BTreeMap::new(),
            monitors: BTreeMap::new(),
        }
    }

    /// The workload of a new cluster that begins with the state `history`.
    pub(super) fn succeeded_by(&self, config: Config, history: Vec<Increment>) -> Self {
        Self { acknowledged: history.len(), history, last_id: self.last_id, ..Self::new(config, 1) }
    }

    const fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }

    fn ask(
        &mut self,
        node: NodeId,
        asked: Asked,
        purpose: Purpose,
        request: impl FnOnce(RequestId) -> Request,
    ) {
        let id = self.next_id();
        self.awaited.insert(id, (node, asked, purpose));
        self.outbox.push((node, request(id)));
    }

    fn begin(&mut self, node: NodeId, command: Option<Increment>, is_numbered: bool, now: Time) {
        let attempts = match command {
            None => Attempts::idempotent(),
            Some(_) if is_numbered => Attempts::numbered(),
            Some(_) => Attempts::at_most_once(),
        };
        let call = Call {
            command,
            session: is_numbered.then(|| SessionWrite::new(now)),
            attempts: attempts.at_any_node(),
            schedule: RetrySchedule::new(RetryTiming::new(Duration::from_secs(2)), now),
            node,
            due: Some(now),
            acknowledged_before: self.acknowledged,
        };
        let key = self.next_id();
        self.calls.insert(key, call);
    }

    fn attempt(&mut self, key: RequestId, now: Time) -> Checked {
        let Some(call) = self.calls.get_mut(&key) else { return Ok(()) };
        let node = call.node;
        let number = match call.session.as_mut().map(|write| self.client.next(write)) {
            None => None,
            Some(Ok(WriteStep::Send(number))) => Some(number),
            Some(Ok(WriteStep::AwaitSession)) => return Ok(()),
            Some(Ok(WriteStep::OpenSession)) => {
                self.ask(node, Asked::Session, Purpose::Session, |id| Request::OpenSession { id });
                return Ok(());
            }
            Some(Err(error)) => return self.on_failure(Purpose::Call(key), error, now),
        };
        call.due = None;
        let Some(command) = call.command else {
            self.ask(node, Asked::Read, Purpose::Call(key), |id| Request::Read { id, query: () });
            return Ok(());
        };
        let asked = if number.is_some() { Asked::Attempt } else { Asked::Write };
        self.ask(node, asked, Purpose::Call(key), |id| Request::Write { id, command, number });
        Ok(())
    }

    fn on_failure(&mut self, purpose: Purpose, error: Error, now: Time) -> Checked {
        let key = match purpose {
            Purpose::Call(key) => key,
            Purpose::Session => {
                self.client.on_opened(Err(error), now);
                return Ok(());
            }
            Purpose::Page(_) | Purpose::Other => return Ok(()),
        };
        let Some(call) = self.calls.get_mut(&key) else { return Ok(()) };
        call.node = NodeId((call.node.0 + 1) % self.nodes);
        match call.schedule.on_failure(&mut call.attempts, error, now) {
            Ok(pause) => call.due = Some(now.after(pause)),
            Err(error) => {
                if let (Error::NotApplied(_), Some(command)) = (error, call.command) {
                    ensure(!self.history.contains(&command), NOT_APPLIED)?;
                    self.not_applied.push(command);
                }
                self.finish(key, Err(error));
            }
        }
        Ok(())
    }

    fn on_success(&mut self, purpose: Purpose, notice: Notice, now: Time) -> Checked {
        match (purpose, notice) {
            (Purpose::Session, Notice::SessionOpened { session, .. }) => {
                self.client.on_opened(Ok(session), now);
            }
            (Purpose::Page(index), Notice::Page { data, .. }) => ensure(*data == *page(index), PAGE)?,
            (
                Purpose::Call(key),
                Notice::Applied { response: value, .. } | Notice::Answered { answer: value, .. },
            ) => {
                let call = self.calls.get(&key).ok_or(ONE_ANSWER)?;
                ensure(value >= call.acknowledged_before, LINEARIZABLE)?;
                let last = value.checked_sub(1).and_then(|at| self.history.get(at));
                ensure(call.command.is_none() || last == call.command.as_ref(), RESPONSE)?;
                self.acknowledged = self.acknowledged.max(value);
                self.finish(key, Ok(()));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, key: RequestId, result: Result<(), Error>) {
        let Some(Call { session: Some(write), node, .. }) = self.calls.remove(&key) else { return };
        self.client.finish(write, result);
        while let Some(end) = self.client.take_ended() {
            self.outbox.push((node, end.into()));
        }
    }

    fn arbitrary_changes(&self, u: &mut Unstructured<'_>) -> Drawn<Vec<MemberChange>> {
        let node = NodeId(u.int_in_range(0..=self.nodes - 1)?);
        let other = NodeId(u.int_in_range(0..=self.nodes - 1)?);
        let promote = MemberChange::Promote { node, replaces: (other != node).then_some(other) };
        let add = self.stores.get(&node).map(|store| MemberChange::Add {
            node,
            store: *store,
            address: vec![1].into(),
        });
        Ok(match u.int_in_range(0..=5)? {
            0 => add.into_iter().chain([promote]).collect(),
            1 => add.into_iter().collect(),
            2 => vec![promote],
            3 => vec![MemberChange::Demote { node }],
            4 => vec![MemberChange::Remove { node }],
            _ => vec![MemberChange::Move { node, address: vec![2].into() }],
        })
    }

    /// Compares the state of a replica with the history, and extends the history.
    fn observe(&mut self, replica: &Node) -> Checked {
        let state = &replica.state().0;
        ensure(state.iter().zip(&self.history).all(|(own, known)| own == known), AGREEMENT)?;
        for command in state.iter().skip(self.history.len()) {
            ensure(!self.history.contains(command), ONCE)?;
            ensure(!self.not_applied.contains(command), NOT_APPLIED)?;
            self.history.push(*command);
        }
        Ok(())
    }
}

impl Workload for Service {
    type Machine = Node;

    const MESSAGE_BYTES: usize = 4096;

    fn cluster(&self) -> ClusterId {
        self.config.raft.cluster
    }

    fn start(&mut self, me: NodeId, now: Time) -> Result<Member, String> {
        self.monitors.remove(&me);
        self.outbox.retain(|(node, _)| *node != me);
        for (id, (node, asked, purpose)) in take(&mut self.awaited) {
            if node == me {
                self.on_failure(purpose, asked.abandoned(), now)?;
            } else {
                self.awaited.insert(id, (node, asked, purpose));
            }
        }
        let mut config = self.config.clone();
        if !config.raft.voters.contains(&me) {
            config.raft.voters.clear();
        }
        Ok(Member { me, config: config.into() })
    }

    fn act(&mut self, node: NodeId, replica: &Node, u: &mut Unstructured<'_>, now: Time) -> Drawn<()> {
        let name = self.next_id();
        let is_numbered = u.arbitrary()?;
        match u.int_in_range(0..=15)? {
            0..=3 => self.begin(node, Some(Increment::Plain(name)), is_numbered, now),
            4 | 5 => self.begin(node, Some(Increment::Sealing(name)), is_numbered, now),
            6 => self.begin(node, Some(Increment::Timing(name, 120)), is_numbered, now),
            7 | 8 => self.begin(node, None, false, now),
            9 => {
                let (page, index) = u.choose_iter(replica.state().1.sealed.iter().enumerate())?;
                self.ask(node, Asked::Page, Purpose::Page(*index), |id| Request::ReadPage {
                    id,
                    page: page as u64,
                });
            }
            10 => self.ask(node, Asked::Read, Purpose::Other, |id| Request::ReadCaughtUp { id, query: () }),
            11 => self.client.retire_session(),
            12 => {
                let successor = Stopping::new(&self.config, now).next_transfer(replica.raft(), now);
                let to = successor.unwrap_or(node);
                self.ask(node, Asked::Transfer, Purpose::Other, |id| Request::TransferLeadership { id, to });
            }
            _ => {
                let changes = self.arbitrary_changes(u)?;
                let leader = replica.raft().leader().unwrap_or(node);
                let changes = match self.monitors.get(&leader) {
                    Some(monitor) => monitor.with_addresses(changes),
                    None => changes,
                };
                self.ask(leader, Asked::Members, Purpose::Other, |id| Request::ChangeMembers { id, changes });
            }
        }
        Ok(())
    }

    fn take_requests(&mut self, now: Time) -> Result<Requests<Node>, String> {
        let due = self.calls.iter().filter(|(_, call)| call.due.is_some_and(|due| due <= now));
        for key in due.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.attempt(key, now)?;
        }
        Ok(take(&mut self.outbox))
    }

    fn on_notice(&mut self, me: NodeId, replica: &Node, notice: Notice, now: Time) -> Checked {
        let Some(id) = notice.request() else {
            match notice {
                Notice::Raft(raft::Notice::Joining { store }) => _ = self.stores.insert(me, store),
                Notice::Raft(_) => {}
                notice => return Err(format!("{me} reports {notice:?} in a cluster without defects")),
            }
            return Ok(());
        };
        self.observe(replica)?;
        let (_, asked, purpose) =
            self.awaited.remove(&id).filter(|(node, ..)| *node == me).ok_or(ONE_ANSWER)?;
        match asked.check(&notice) {
            Ok(()) => self.on_success(purpose, notice, now),
            Err(error) => self.on_failure(purpose, error, now),
        }
    }

    fn check(&mut self, me: NodeId, replica: &Node, now: Time) -> Checked {
        replica.check()?;
        self.observe(replica)?;
        self.monitors.entry(me).or_insert_with(|| Monitor::new(replica, now)).check(replica, now)
    }

    /// Every request is answered, a new write has succeeded, and all members have applied it.
    fn is_settled(&mut self, replicas: &[&Node], now: Time) -> bool {
        if !self.calls.is_empty() || !self.awaited.is_empty() {
            return false;
        }
        let leaders = replicas.iter().map(|replica| replica.raft()).filter(|raft| raft.is_leader());
        let Some(leader) = leaders.max_by_key(|raft| raft.term()) else { return false };
        if *self.before_healing.get_or_insert(self.acknowledged) == self.acknowledged {
            let command = Increment::Plain(self.next_id());
            let is_numbered = false;
            self.begin(leader.id(), Some(command), is_numbered, now);
            return false;
        }
        let mut members = leader.membership().members().iter().filter(|it| it.status != Status::Removed);
        members.all(|member| replicas[to_usize(member.node.0)].state().0 == self.history)
    }
}
