//! Hosts in a cluster. The reference of the worlds judges each of their reports.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{DurableState, Image, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft;
use quorate::replicated::{Config, Error, Member, Notice, Request};
use quorate::testing::{Application, Cluster, Node, Random};

use super::database::{Database, command};
use super::host::{Event, Host, Report, Store};
use super::internal::replicated::disk::Job;
use super::judge::Judge;

pub(super) const KIB: u64 = 1 << 10;
pub(super) const MIB: u64 = 1 << 20;

/// Only the first start. A host has its own disks, and restarts by an event.
impl Recover for Host {
    fn recover(
        (member, store, database): Self::Config,
        _: &(impl DurableState<(), ()> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        Self::new(member, store, database)
    }

    fn check_durable_state(&self, image: &Image<(), ()>) -> Result<(), &'static str> {
        if image.is_empty() { Ok(()) } else { Err("a host has persisted a record outside of its own disks") }
    }
}

/// `None` in a scenario that leaves the assumptions of the reference.
impl Application<Host> for Option<Judge> {
    fn on_notice(&mut self, node: &Node<Host>, report: &Report) -> Option<Event> {
        let verdict = self.as_mut()?.on_report(node.id(), report);
        assert_eq!(verdict, Ok(()), "{}: {report:?}", node.id());
        None
    }
}

pub(super) struct Fixture {
    pub(super) cluster: Cluster<Host, Option<Judge>>,
    /// The latest id of a request. A write without a number has its id as its value.
    last_id: u64,
}

/// A configuration with sessions that never expire.
pub(super) fn config(cluster: u64, voters: &[NodeId]) -> Config {
    let mut config = Config::new(raft::Config::new(ClusterId(cluster), voters.iter().copied()));
    config.max_version = 0;
    config.sessions.timeout_ms = u32::MAX;
    config
}

/// A marker follows about every tenth write, and a follower that misses it needs a copy of several chunks.
pub(super) fn short_log(config: &mut Config) {
    config.compact_after_bytes = 400;
    config.raft.trailing_entries = 0;
    config.raft.max_chunk_bytes = 64;
}

impl Fixture {
    pub(super) fn empty(seed: u32, judge: Judge) -> Self {
        Self { cluster: Cluster::with_application(Random::Seeded(seed), Some(judge)), last_id: 0 }
    }

    /// Three new nodes. The first of the returned ones leads.
    pub(super) fn new(configure: impl FnOnce(&mut Config)) -> (Self, [NodeId; 3]) {
        let mut nodes = [1, 2, 3].map(NodeId);
        let mut config = config(1, &nodes);
        configure(&mut config);
        let mut fixture = Self::empty(1, Judge::default());
        for me in nodes {
            fixture.start(me, config.clone(), Store::default(), Database::default());
        }
        fixture.wait(2);
        nodes.sort_by_key(|node| Some(*node) != fixture.leader());
        (fixture, nodes)
    }

    /// As `new`, with a short log. The last node has missed a marker, and is still isolated.
    pub(super) fn lagging(configure: impl FnOnce(&mut Config)) -> (Self, [NodeId; 3]) {
        let (mut fixture, nodes @ [leader, _, lagging]) = Self::new(|config| {
            short_log(config);
            configure(config);
        });
        // The node catches up before its outage.
        fixture.cluster.deliver_all();
        fixture.event(lagging, Event::Isolate(true));
        fixture.write_many(leader, 30);
        fixture.wait(1);
        assert!(
            fixture.host(lagging).replica.raft().last() < fixture.host(leader).replica.raft().log_start()
        );
        (fixture, nodes)
    }

    /// Starts a node on these files, in place of any other with its id.
    pub(super) fn start(&mut self, me: NodeId, config: Config, store: Store, database: Database) {
        self.cluster.add(me, (Member { me, config: Arc::new(config) }, store, database));
    }

    /// Restarts a node after an operator has changed its configuration or its files.
    pub(super) fn restart_with(
        &mut self,
        node: NodeId,
        change: impl FnOnce(&mut Config, &mut Store, &mut Database),
    ) {
        let host = self.host(node);
        let mut config = host.replica.config().clone();
        let mut store = host.store.clone();
        let mut database = host.database.clone();
        change(&mut config, &mut store, &mut database);
        self.start(node, config, store, database);
    }

    pub(super) fn host(&self, node: NodeId) -> &Host {
        self.cluster.machine(node)
    }

    pub(super) fn database(&mut self, node: NodeId) -> &mut Database {
        &mut self.cluster.node_mut(node).machine.database
    }

    pub(super) fn rows(&self, node: NodeId) -> usize {
        self.host(node).database.current.rows.len()
    }

    /// The leader of the highest term.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let running =
            self.cluster.nodes.values().map(|node| &node.machine).filter(|host| host.halt().is_none());
        let leaders = running.map(|host| host.replica.raft()).filter(|raft| raft.is_leader());
        leaders.max_by_key(|raft| raft.term()).map(raft::Raft::id)
    }

    pub(super) fn event(&mut self, node: NodeId, event: Event) {
        if let Some(judge) = &mut self.cluster.application {
            judge.on_event(node, &event);
        }
        self.cluster.request(node, event);
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.advance(Duration::from_secs(seconds));
    }

    pub(super) fn advance(&mut self, time: Duration) {
        self.cluster.advance(time);
        self.check();
    }

    pub(super) fn check(&self) {
        let Some(judge) = &self.cluster.application else { return };
        for node in self.cluster.nodes.values() {
            assert_eq!(judge.check(&node.machine), Ok(()), "{}, halt {:?}", node.id(), node.machine.halt());
        }
    }

    pub(super) fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }

    /// Continues the ids, and so the values, of an earlier cluster.
    pub(super) fn continue_ids(&mut self, earlier: &Self) {
        self.last_id = earlier.last_id;
    }

    /// Begins a write with `padding` further bytes.
    pub(super) fn submit(&mut self, node: NodeId, padding: u64) -> RequestId {
        let id = self.next_id();
        let command = command(id.0, padding.try_into().unwrap());
        self.event(node, Event::Call(Request::Write { id, command, number: None }));
        id
    }

    pub(super) fn write(&mut self, node: NodeId) -> Result<usize, Error> {
        let id = self.submit(node, 0);
        self.result(node, id)
    }

    pub(super) fn write_many(&mut self, node: NodeId, count: usize) {
        (0..count).for_each(|_| assert!(self.write(node).is_ok()));
    }

    pub(super) fn read(&mut self, node: NodeId) -> Result<usize, Error> {
        let id = self.next_id();
        self.event(node, Event::Call(Request::Read { id, query: () }));
        self.result(node, id)
    }

    /// The answer to a write or a read, if it has one.
    pub(super) fn answer(&self, node: NodeId, request: RequestId) -> Option<Result<usize, Error>> {
        self.cluster.node(node).notices().iter().rev().find_map(|report| match report {
            Report::Read(id, rows) if *id == request => Some(Ok(*rows)),
            Report::Notice(Notice::Applied { id, response }) if *id == request => Some(response.decode()),
            Report::Notice(Notice::Failed { id, error }) if *id == request => Some(Err(*error)),
            _ => None,
        })
    }

    /// Lets time pass until the request is answered.
    pub(super) fn result(&mut self, node: NodeId, id: RequestId) -> Result<usize, Error> {
        self.cluster.deliver_all();
        for _ in 0..100 {
            if let Some(result) = self.answer(node, id) {
                return result;
            }
            self.advance(Duration::from_millis(100));
        }
        panic!("{node} does not answer {id}");
    }

    pub(super) fn jobs(&self, node: NodeId) -> impl Iterator<Item = &Job> {
        self.cluster.node(node).notices().iter().filter_map(|report| match report {
            Report::Job(job) => Some(job),
            _ => None,
        })
    }

    pub(super) fn count(&self, node: NodeId, job: &Job) -> usize {
        self.jobs(node).filter(|other| *other == job).count()
    }

    /// Reports the bytes of the store, and the free ones.
    pub(super) fn report_space(&mut self, node: NodeId, used_bytes: u64, free_bytes: u64) {
        self.event(node, Event::Call(Request::DiskSpace { used_bytes, free_bytes }));
    }

    /// Lets the files of a database appear to have `bytes`, from the next result of a job on.
    pub(super) fn set_state_bytes(&mut self, node: NodeId, bytes: u64) {
        self.database(node).bytes = bytes;
    }
}
