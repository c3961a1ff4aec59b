//! A replica and its `OnDisk` as one [`Machine`]: jobs leave as notices, and their results return as requests.
//!
//! A *run* is the life of one such machine, from its recovery until it is dropped. An event loop may recover
//! again within one process, and may still have results of the earlier run in its queue. A stale `Synced` would
//! let us discard entries that the database has not made durable. So each job and each result names its run.
//!
//! Within a run, a result needs no further name. Each worker has at most one job, and the kind of a result shows
//! its worker. The driver's jobs and results cannot be cloned, so each job has at most one result.

use super::{Job, JobResult, OnDisk};
use crate::config::ConfigError;
use crate::id::{LogId, NodeId};
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin,
};
use crate::raft;
use crate::replicated::application::Application;
use crate::replicated::{Condition, Halt, Member, Message, Notice, Operation, Replica, Request, Timer};
use crate::time::Time;

/// One node of a service whose state is on disk. `S` is [`Echo`](super::Echo), or a form of it with other requests.
pub type DiskMachine<S> = DiskNode<Replica<S>, OnDisk<S>>;

/// A [`DiskMachine`]. Its parts are type parameters, so that it is `Clone` and `Hash` exactly if they are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DiskNode<R, O> {
    pub replica: R,
    pub on_disk: O,
    run: u64,
    /// Whether a [`Job::Measure`] is in flight.
    is_measuring: bool,
}

/// What a database has reported when it was opened.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct Opening<'a> {
    /// Differs from that of each earlier run whose results may still arrive.
    pub run: u64,
    pub stamp: Option<&'a [u8]>,
    pub size: DatabaseSize,
}

/// One measurement of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct DatabaseSize {
    pub file_bytes: u64,
    pub reusable_bytes: u64,
}

/// The result of a job of `run`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct Finished {
    pub run: u64,
    pub result: JobResult,
    /// The size of the database after the job, if the worker has measured it.
    pub size: Option<DatabaseSize>,
}

/// A request `R` of the replica, or a result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum ToDiskMachine<R> {
    Replica(R),
    Finished(Finished),
}

/// A notice `N` of the replica, or a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must carry out every job")]
pub enum FromDiskMachine<N> {
    Replica(N),
    Job(Job),
}

impl<S: Application> Machine for DiskMachine<S> {
    type Config = Member;
    type Message = Message;
    type Timer = Timer;
    type Request = ToDiskMachine<Request<S::Command, S::Query>>;
    type Cell = raft::Cell;
    type Entry = raft::Entry<Operation>;
    type Notice = FromDiskMachine<Notice<S::Response, S::Answer>>;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let is_interval = matches!(input, Input::Timer(Timer::Clock));
        let input = match input {
            Input::Request(ToDiskMachine::Finished(finished)) => return self.on_finished(finished, cx),
            Input::Request(ToDiskMachine::Replica(request)) => Input::Request(request),
            Input::Start => Input::Start,
            Input::Message { from, message } => Input::Message { from, message },
            Input::Timer(timer) => Input::Timer(timer),
            Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
        };
        self.on_disk.step(&mut self.replica, input, &mut Self::replica_context(cx));
        self.emit_jobs(cx);
        if is_interval {
            self.measure_if_idle(cx);
        }
    }

    const CAPABILITIES: Capabilities = Replica::<S>::CAPABILITIES;

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        Replica::<S>::for_peer(message, peer)
    }

    fn configured_node(member: &Member) -> Option<NodeId> {
        Replica::<S>::configured_node(member)
    }

    fn seed_config(member: &mut Member, seed: u64) {
        Replica::<S>::seed_config(member, seed);
    }

    fn fit_to_messages(member: &mut Member, max_bytes: usize) -> Result<(), ConfigError> {
        Replica::<S>::fit_to_messages(member, max_bytes)
    }

    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        Replica::<S>::space_request(used_bytes, free_bytes).map(ToDiskMachine::Replica)
    }

    fn damage_request(log: LogId, index: u64) -> Option<Self::Request> {
        Replica::<S>::damage_request(log, index).map(ToDiskMachine::Replica)
    }

    fn is_urgent(message: &Message) -> bool {
        Replica::<S>::is_urgent(message)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.replica.member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        self.replica.admit_message(from, origin, message)
    }
}

impl<S: Application> DiskMachine<S> {
    /// Takes over a replica that has not been stepped.
    ///
    /// # Errors
    /// The database is that of another cluster, or of a later version.
    pub fn new(mut replica: Replica<S>, opening: Opening<'_>) -> Result<Self, Halt> {
        let on_disk = OnDisk::new(&mut replica, opening.stamp, opening.size.file_bytes)?;
        OnDisk::set_reusable_bytes(&mut replica, opening.size.reusable_bytes);
        Ok(Self { replica, on_disk, run: opening.run, is_measuring: false })
    }

    /// Whether the node is ready, or what it waits for.
    #[must_use]
    pub fn condition(&self, now: Time) -> Condition {
        self.on_disk.condition(self.replica.condition(), now)
    }

    /// The context in which the replica runs. A replica is compiled once for each type of context, so the driver
    /// uses this one for a state in memory too.
    pub fn replica_context<C: Context<Self>>(cx: &mut C) -> impl Context<Replica<S>> {
        let emit = |effect: EffectOf<Replica<S>>, cx: &mut C| {
            cx.emit(with_notice(effect, FromDiskMachine::Replica));
        };
        InnerContext::<Self, _, _, _>::new(cx, emit).with_encoding(|message| message)
    }

    fn on_finished(&mut self, Finished { run, result, size }: Finished, cx: &mut impl Context<Self>) {
        if run != self.run {
            return;
        }
        if let Some(size) = size {
            OnDisk::set_state_bytes(&mut self.replica, size.file_bytes);
            OnDisk::set_reusable_bytes(&mut self.replica, size.reusable_bytes);
        }
        self.is_measuring &= result != JobResult::Measured;
        self.on_disk.finish(&mut self.replica, result, &mut Self::replica_context(cx));
        self.emit_jobs(cx);
    }

    fn emit_jobs(&mut self, cx: &mut impl Context<Self>) {
        while let Some((job, release)) = self.on_disk.take_job() {
            cx.emit(Effect::Notify { notice: FromDiskMachine::Job(job), release });
        }
    }

    /// Asks for the size of an idle database. Its files may shrink long after a deletion, and the disk quota
    /// may reject all writes until we notice. A busy database reports its size with its results.
    fn measure_if_idle(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_measuring && self.on_disk.work.is_none() && self.replica.halt.is_none() {
            self.is_measuring = true;
            // The job changes nothing, so it need not wait for an fsync.
            cx.notify_immediate(FromDiskMachine::Job(Job::Measure));
        }
    }
}

/// Converts the notice in `effect`, if it has one.
pub fn with_notice<M, T, V, E, N, O>(
    effect: Effect<M, T, V, E, N>,
    convert: impl FnOnce(N) -> O,
) -> Effect<M, T, V, E, O> {
    match effect {
        Effect::Notify { notice, release } => Effect::Notify { notice: convert(notice), release },
        Effect::Persist(record) => Effect::Persist(record),
        Effect::Send { to, message, release } => Effect::Send { to, message, release },
        Effect::SetTimer { timer, after } => Effect::SetTimer { timer, after },
        Effect::CancelTimer(timer) => Effect::CancelTimer(timer),
        Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
    }
}

/// Converts the request in `input`, if it has one.
pub fn with_request<M, T, R, E, O>(
    input: Input<M, T, R, E>,
    convert: impl FnOnce(R) -> O,
) -> Input<M, T, O, E> {
    match input {
        Input::Request(request) => Input::Request(convert(request)),
        Input::Start => Input::Start,
        Input::Message { from, message } => Input::Message { from, message },
        Input::Timer(timer) => Input::Timer(timer),
        Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
    }
}
