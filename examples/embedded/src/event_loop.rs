//! The event loop: passes inputs to a `WireNode`, and carries out the actions that the node returns.

use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use quorate::machine::Machine;
use quorate::node::{BlockingStore, JobDoneOf, StoreJobOf, WireAction, WireNode};
use quorate::time::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Fallible;
use crate::network::inbound::{self, Inbound};
use crate::network::outbound::Outbound;
use crate::store::StoreError;
use crate::worker::Worker;

/// TCP has no limit of its own. With this one, Raft keeps its default sizes for commands and appends.
pub const MAX_PACKET_BYTES: usize = 8 << 20;
/// The most inputs that wait for the loop. A thread that finds the queue full blocks, which slows down the
/// peer or the client that it reads from.
const MAX_QUEUED_INPUTS: usize = 256;

/// A machine whose messages can be encoded, and whose requests and records can move between threads.
pub trait Embeddable:
    Machine<
        Message: Serialize + DeserializeOwned,
        Request: Send,
        Cell: Clone + Send,
        Entry: Clone + Send + Sync,
    > + 'static
{
}

impl<M> Embeddable for M where
    M: Machine<
            Message: Serialize + DeserializeOwned,
            Request: Send,
            Cell: Clone + Send,
            Entry: Clone + Send + Sync,
        > + 'static
{
}

/// The code that uses the machine. It runs on the thread of the loop, so it must not block.
pub trait Application<M: Machine> {
    /// What other threads pass to the application through a [`Handle`].
    type Input: Send + 'static;

    /// Handles an input from another thread. Returns the request that follows from it, if any.
    fn on_input(&mut self, input: Self::Input, machine: &M) -> Option<M::Request>;

    /// Handles a notice of the machine. An error stops the loop.
    fn on_notice(&mut self, notice: M::Notice, machine: &M) -> Fallible;
}

/// Everything that can wake the loop. There is a single queue, so that the loop has one thing to wait on.
enum Input<M: Machine, I> {
    Application(I),
    Request(M::Request),
    Network(inbound::Event),
    Store(Result<JobDoneOf<M>, StoreError>),
    Stop,
}

/// Lets other threads reach a loop whose application takes inputs of type `I`. Each call blocks while the
/// loop's queue is full, and does nothing once the loop has stopped.
pub struct Handle<M: Machine, I>(SyncSender<Input<M, I>>);

impl<M: Machine, I> Handle<M, I> {
    /// Queues an input for the application.
    pub fn send(&self, input: I) {
        let _ = self.0.send(Input::Application(input));
    }

    /// Queues a request for the machine.
    pub fn request(&self, request: M::Request) {
        let _ = self.0.send(Input::Request(request));
    }

    /// Makes [`EventLoop::run`] return. To the peers this looks like a crash, which is always safe.
    pub fn stop(&self) {
        let _ = self.0.send(Input::Stop);
    }
}

impl<M: Machine, I> Clone for Handle<M, I> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// One node with its network, its store and its application.
pub struct EventLoop<M: Machine, A: Application<M>> {
    // Fields are dropped in order, and this one must come first. Dropping a worker joins its thread, which may
    // be blocked on a full queue until the receiver is gone.
    inputs: Receiver<Input<M, A::Input>>,
    handle: Handle<M, A::Input>,
    node: WireNode<M, SocketAddr>,
    started: Instant,
    inbound: Inbound,
    outbound: Outbound,
    store: Worker<StoreJobOf<M>>,
    application: A,
}

impl<M: Embeddable, A: Application<M>> EventLoop<M, A> {
    /// Starts the threads for the `store` from which `node` was recovered, and for the connections to `listener`.
    pub fn new(
        node: WireNode<M, SocketAddr>,
        mut store: impl BlockingStore<M::Cell, M::Entry, Error = StoreError> + Send + 'static,
        listener: TcpListener,
        application: impl FnOnce(&Handle<M, A::Input>) -> A,
    ) -> Fallible<Self> {
        let (sender, inputs) = sync_channel(MAX_QUEUED_INPUTS);
        let handle = Handle(sender.clone());
        let from_store = sender.clone();
        Ok(Self {
            inputs,
            node,
            started: Instant::now(),
            inbound: Inbound::start(listener, move |event| sender.send(Input::Network(event)).is_ok())?,
            outbound: Outbound::default(),
            store: Worker::start(move |job: StoreJobOf<M>| {
                let _ = from_store.send(Input::Store(job.run(&mut store)));
            }),
            application: application(&handle),
            handle,
        })
    }

    /// A handle for another thread.
    #[must_use]
    pub fn handle(&self) -> Handle<M, A::Input> {
        self.handle.clone()
    }

    /// Runs until [`Handle::stop`], or until the store or the application fails.
    pub fn run(mut self) -> Fallible {
        loop {
            while let Some(action) = self.node.poll(self.now()) {
                match action {
                    WireAction::Send { to, address, packet, is_urgent } => {
                        self.outbound.send(to, address, packet, is_urgent);
                    }
                    WireAction::Store(job) => self.store.submit(job)?,
                    WireAction::Notify(notice) => self.application.on_notice(notice, self.node.machine())?,
                    WireAction::Warn(warning) => eprintln!("{warning}"),
                }
            }
            for input in self.wait_for_inputs() {
                // Read the clock now, and not before the wait. With an earlier time, the timers and leases that
                // this input starts would end too early.
                let now = self.now();
                match input {
                    Input::Application(input) => {
                        if let Some(request) = self.application.on_input(input, self.node.machine()) {
                            self.node.request(request, now);
                        }
                    }
                    Input::Request(request) => self.node.request(request, now),
                    Input::Network(event) => self.inbound.handle(event, &mut self.node, now),
                    Input::Store(done) => self.node.done(done?, now),
                    Input::Stop => return Ok(()),
                }
            }
        }
    }

    /// Waits for an input until the next deadline, and then also takes the inputs that are already queued,
    /// so that one fsync serves all of them. Their number is limited, or a busy queue would starve the timers.
    fn wait_for_inputs(&self) -> Vec<Input<M, A::Input>> {
        let timeout = self.node.deadline().map_or(Duration::MAX, |deadline| deadline.since(self.now()));
        let first = self.inputs.recv_timeout(timeout);
        first.into_iter().chain(self.inputs.try_iter()).take(MAX_QUEUED_INPUTS).collect()
    }

    fn now(&self) -> Time {
        Time::ZERO.after(self.started.elapsed())
    }
}
