//! Configures and starts a node of a replicated store, and handles the notices of its gateway (the replica
//! with request forwarding, in `on_raft/saga/adapter.rs`).

use core::time::Duration;
use std::path::Path;
use std::sync::Arc;

use super::Event;
use super::definition::Format;
use super::router::Router;
use super::setup::{Disk, Running};
use super::{Error, Setup, stamped};
use crate::config::{ConfigError, Member};
use crate::driver::event_loop::error::StartError;
use crate::driver::event_loop::node::{Shared, launch};
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::runtime::{random, reached};
use crate::driver::service::cluster::{Clustered, Watched};
use crate::driver::service::{self, ClusterHandle, Location, transport};
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId, RequestId};
use crate::internal::gateway::{self, Failure, Gateway};
use crate::on_raft::{self, ChangeOf};
use crate::raft::{self, MemberChange};
use crate::saga::workflow::{Command, Config, Engine, Notice, Request};
use crate::saga_on_raft::EngineOnRaft;
use crate::time::Delay;

impl Setup {
    /// The node id under which the replicated engine runs. It is the same on all replicas, so any leader can
    /// recover the engine's records.
    pub(super) const ENGINE: NodeId = NodeId(u64::MAX);
    const ELECTION_TIMEOUT: Delay = Delay::between(Duration::from_secs(1), Duration::from_secs(2));
    /// An upper bound for what a saga's record needs beyond `max_saga_bytes`: up to 64 steps with their names
    /// and error messages, and the field names in its values.
    const OVERHEAD_BYTES: usize = 64 << 10;

    /// Replicates the store on `nodes`, the voters that the cluster is created with, including `me`. The leader runs the steps, and
    /// any node accepts requests. Once the members have [changed](ClusterHandle::change_members), the log
    /// overrides this list.
    ///
    /// An address is a socket address, or a text such as `"db1:7100"`. The node listens on its own,
    /// unless [`listen_on`](Self::listen_on) names another socket.
    ///
    /// A new leader reads all sagas outside the archive in one step, which must take less than an election timeout. So the defaults become
    /// 100,000 sagas, 4 log entries for each, and an election timeout of 1 to 2 s. Raise that timeout with the number of sagas.
    /// The same step indexes the keys in the archive, so add about 0.2 s for each million archived sagas.
    ///
    /// A new leader counts a [restart](Config::max_restarts) for each interrupted call, and takes it back once the deposed leader
    /// reports that it has lived on for 5 s. That is too late for a step that has reached the limit with this restart. The restart also
    /// remains if the report is lost, and after 1,000 calls of one step.
    ///
    /// When three different sagas have failed in one step, the leader *yields*: it hands over to the next node, whose route may work. It
    /// does so no earlier than 30 s after the second of them has failed, and only if no call of the step has succeeded or was refused
    /// since the first. A saga that had failed before this leader's last such call does not count. A new leader has made none yet, so it counts
    /// each saga. A compensation counts as a step of its own. [`yields_leadership`](Self::yields_leadership) turns the rule off.
    /// The answer [`not_yet`](super::Failure::not_yet) counts as a success, and the later failures of that step do not count at this leader.
    ///
    /// A yield holds back no call. The leader hands over at the first moment at which no step runs that is
    /// [at most once](super::Saga::at_most_once) or has one attempt, and reports
    /// [`YieldDeferred`](Event::YieldDeferred) if it has to wait for that. For as long as a graceful stop
    /// would wait, it prefers a moment without any call. After that the next leader repeats the running
    /// calls, which costs them no attempt.
    ///
    /// The service may be down for all nodes, so each node waits 10 minutes before it yields again. That pause doubles, up to 160 minutes,
    /// while the step keeps failing.
    ///
    /// A running node repairs damage to a few bytes of its store: it writes a new snapshot from its memory. A node that finds the
    /// damage at its start has no such copy. It stops, and must be replaced. Sagas have no quota of the disk, so a replacement
    /// does not check the room of the new node.
    #[must_use]
    pub fn replicated(
        mut self,
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: core::fmt::Display>)>,
    ) -> Self {
        self.options.identity = Identity { cluster, node: me };
        let (mut nodes, invalid) = transport::parse_nodes(nodes);
        let mut raft = raft::Config::new(cluster, nodes.keys().copied());
        raft.election_timeout = Self::ELECTION_TIMEOUT;
        self.raft = Some(raft);
        crate::internal::saga::use_replicated_defaults(&mut self.config);
        self.nodes.clone_from(&nodes);
        // Tell peers our address when we connect to them. That is how a node that joins later, and knows only
        // its own address, learns how to reach the leader.
        if let Some(own) = nodes.get(&me) {
            self.options.introduce_as(own.endpoint.clone());
        }
        self.own.listed = invalid.map_or(Ok(nodes.remove(&me).map(|own| own.endpoint)), Err);
        nodes.into_iter().for_each(|(node, location)| self.options.add_peer(node, location.endpoint));
        self
    }

    /// For a node that joins a running cluster: it waits until it is [added](ClusterHandle::change_members)
    /// there. Its list of [nodes](Self::replicated) needs no address but its own.
    #[must_use]
    pub const fn joining(mut self) -> Self {
        self.is_joining = true;
        self
    }

    /// As [`replicated`](Self::replicated), for a program that describes its node as that of a service, as `quorate-operator` does.
    ///
    /// The ids, the addresses, TLS and the configuration of Raft come from `node`. The election timeout is at least that of sagas, 1 to 2 s;
    /// for a shorter one, change [`raft`](Self::raft) afterwards. The runtime and the driver's limits remain those of this setup. The
    /// lower `max_level` applies.
    #[must_use]
    pub fn replicated_as(self, node: service::Setup) -> Self {
        let Identity { cluster, node: me } = node.options.identity;
        let mut setup = self.replicated(cluster, me, node.nodes().clone());
        let mut raft = node.config.raft;
        let (given, least) = (raft.election_timeout, Self::ELECTION_TIMEOUT);
        raft.election_timeout = Delay::between(given.min.max(least.min), given.max.max(least.max));
        // Raft rejects a `disk_timeout` below the longest election timeout, which we may just have raised.
        raft.disk_timeout = raft.disk_timeout.max(least.max);
        setup.raft = Some(raft);
        setup.max_level = setup.max_level.min(node.config.max_level.try_into().unwrap_or(u8::MAX));
        setup.own.listed = node.own.listed.and(setup.own.listed);
        setup.own.listen_on = node.own.listen_on.or(setup.own.listen_on);
        let own = core::mem::replace(&mut setup.options, node.options);
        setup.options.runtime = own.runtime;
        setup.options.limits = own.limits;
        setup.options.insecure |= own.insecure;
        // A service in this process may have the same node id, so say which of the two has a problem.
        let prefix = format!("saga node {}: ", me.0);
        setup.options.on_link_error.prefix_default(&prefix);
        setup.options.on_undeliverable.prefix_default(&prefix);
        // If TLS was configured on this setup but not on `node`, keep it. Replacing the options must not
        // silently turn it off.
        #[cfg(feature = "tls")]
        if setup.options.tls.is_none() {
            setup.options.tls = own.tls;
        }
        setup
    }

    pub(super) const fn needed_command_bytes(&self) -> usize {
        self.config.max_saga_bytes.saturating_add(Self::OVERHEAD_BYTES)
    }

    pub(super) fn replica(
        &self,
        config: &Arc<Config>,
        max_requests: usize,
    ) -> Result<Option<on_raft::Member<Member<Config>>>, ConfigError> {
        use crate::internal::require;

        let (Some(raft), me) = (&self.raft, self.options.identity.node) else {
            require!(
                !self.is_joining,
                "joining",
                "is set, but the store has no other nodes: call `replicated`"
            );
            return Ok(None);
        };
        require!(
            !self.request_timeout.is_zero(),
            "request_timeout",
            "is 0, but must exceed a round trip to the leader"
        );
        require!(
            self.own.listed.clone()?.is_some(),
            "nodes",
            "lacks {me}, this node itself: add its address"
        );
        let limit = raft.max_command_bytes;
        let needed = self.needed_command_bytes();
        require!(limit >= needed, "raft.max_command_bytes", "is {limit}, but max_saga_bytes needs {needed}");
        transport::check_message_limit(raft, &self.options)?;
        let engine = Member { me: Self::ENGINE, config: Arc::clone(config) };
        let mut raft = raft.clone();
        if self.is_joining {
            raft.voters.clear();
        }
        let mut member = on_raft::Member::new(Member { me, config: Arc::new(raft) }, Self::ENGINE, engine);
        transport::fit_to_transport(&mut member.raft, &self.options)?;
        member.max_pending_steps =
            member.max_pending_steps.saturating_add(max_requests).saturating_add(config.max_calls);
        member.max_level = self.max_level;
        member.compact_after_bytes = crate::driver::runtime::size(
            "sagas.compact_after_bytes",
            member.compact_after_bytes,
            &[512, 4096],
        );
        member.validate()?;
        Ok(Some(member))
    }

    pub(super) fn launch_replica(
        mut self,
        directory: &Path,
        member: on_raft::Member<Member<Config>>,
        mut router: Router,
        drain_time: Duration,
    ) -> Result<(Running, ClusterHandle<Event>), StartError> {
        self.own.listen(&mut self.options)?;
        let store = Disk::open(directory, self.options.identity).map_err(StartError::Store)?;
        let config = gateway::Config {
            member,
            run: random(),
            request_timeout: self.request_timeout,
            forwards: self.forwards_requests,
            drain_time,
            may_yield: self.yields_leadership,
        };
        let (watched, monitor) =
            Watched::new(Gateway::recover(config, &store, 0)?, self.nodes, &self.options);
        let cluster = monitor.handle();
        router.monitor = monitor;
        let handle =
            launch(self.options, watched, store, ReplicaRouter { router, leaderships: 0, excluded: None })?;
        let cluster = cluster.attach(&handle);
        Ok((Running::Replicated(handle), cluster))
    }
}

/// Receives the gateway's notices inside the event loop of a replica, and passes most of them on to the
/// `Router`.
struct ReplicaRouter {
    router: Router,
    /// The number of `LeadershipGained` notices minus the number of `LeadershipLost` notices; we lead while
    /// it is positive. It is a signed counter and not a flag, because `LeadershipLost` does not wait for the
    /// disk and can overtake earlier notices, even the matching `LeadershipGained`.
    leaderships: i64,
    /// Set if another replica has rejected this one. Callers then get this error instead of `NotLeader`.
    excluded: Option<Error>,
}

impl NoticeHandler<Watched<Gateway>> for ReplicaRouter {
    fn on_notice(&mut self, notice: gateway::Notice, node: &Shared<Watched<Gateway>>) {
        let router = &mut self.router;
        match notice {
            gateway::Notice::Replica(notice) => self.on_replica(notice, node),
            gateway::Notice::Reply(reply) => router.route(reply, node, for_engine),
            gateway::Notice::Failed { id, failure } => {
                let error = match failure {
                    Failure::NotLeader(leader) => {
                        self.excluded.clone().unwrap_or(Error::NotLeader { leader })
                    }
                    Failure::Busy => Error::Busy,
                    Failure::Unknown => Error::Unknown,
                };
                router.requests.fail(id, error);
            }
            gateway::Notice::WaitEnded { id, saga } => router.wake(id, saga),
            gateway::Notice::ClockWanted => {
                let now = stamped(&router.workers.runtime, Command::Tick).now;
                drop(node.inbox.request(gateway::Request::Clock(now)));
            }
            gateway::Notice::YieldDeferred { failing, key } => {
                let description = format!(
                    "the step {failing:?} keeps failing, but this node stays the leader while calls run that cannot be \
                     repeated, such as one of {key:?}. To move the leadership now, use `members lead`"
                );
                router.monitor.report(Event::YieldDeferred { description });
            }
            gateway::Notice::Stopped => router.requests.end_drain(),
        }
    }

    fn observe(&mut self, watched: &Watched<Gateway>) {
        self.router.watch_hold(watched.machine.holds_starts());
        self.router.measure(watched.machine.replica().machine());
    }
}

impl ReplicaRouter {
    fn on_replica(&mut self, notice: on_raft::Notice<Request, Notice>, node: &Shared<Watched<Gateway>>) {
        let router = &mut self.router;
        router.monitor.on_notice(&notice, node);
        match notice {
            // Only count and report the saga, and ignore `Drained`. On a replica, waiting callers are answered
            // by the gateway's `WaitEnded`, and a stop is finished by its `Stopped`.
            on_raft::Notice::Inner(Notice::Settled(saga)) => router.announce(saga),
            on_raft::Notice::Inner(Notice::Drained) => {}
            on_raft::Notice::Inner(notice) if self.leaderships > 0 => {
                router.requests.catalog.raise_format(Format::Postcard);
                router.route(notice, node, for_engine);
            }
            on_raft::Notice::LevelActivated { .. } => {
                router.requests.catalog.raise_format(Format::Configured);
                // Sagas that were paused until this feature level became active resume at the engine's next
                // request, so send it one.
                drop(node.inbox.request(for_engine(stamped(&router.workers.runtime, Command::Tick))));
            }
            on_raft::Notice::LeadershipGained { .. } => self.leaderships += 1,
            on_raft::Notice::LeadershipLost { .. } => {
                reached("sagas: a leadership ends");
                self.leaderships -= 1;
                router.workers.cancel_all();
                // Other nodes may have forwarded requests that are still in flight to us. They retry those at
                // the new leader only if we decline them, so delay a graceful stop briefly to let us reply.
                node.drain.linger(0);
            }
            on_raft::Notice::Full { request } if request.command != Command::Tick => {
                drop(node.inbox.request(for_engine(request)));
            }
            on_raft::Notice::NotRegistered { peer, reason } => {
                self.excluded = Some(Error::NotRegistered { peer, reason });
            }
            // We know a leader now, so we take part in the group after all. The replica that rejected us was
            // the one at fault, and an operator has corrected it.
            on_raft::Notice::LeaderChanged { leader: Some(_), .. } => self.excluded = None,
            on_raft::Notice::UnreadableRecord => {
                event!(warn, "a record of the engine does not read back as written");
            }
            _ => {}
        }
    }
}

/// Wraps a request so that the gateway passes it to this node's own engine, without forwarding it.
const fn for_engine(request: Request) -> gateway::Request {
    gateway::Request::Replica(on_raft::Request::Inner(request))
}

impl Clustered for Gateway {
    type Inner = Engine;

    fn replica(&self) -> &EngineOnRaft {
        self.replica()
    }

    fn raft_message(message: &gateway::Message) -> Option<&raft::Message<ChangeOf<Engine>>> {
        if let gateway::Message::Raft(message) = message { Some(message) } else { None }
    }

    fn change_members(id: RequestId, changes: Vec<MemberChange>) -> gateway::Request {
        gateway::Request::Replica(on_raft::Request::ChangeMembers { id, changes })
    }

    fn transfer_leadership(id: RequestId, to: NodeId) -> gateway::Request {
        gateway::Request::HandOver { id, to }
    }
}
