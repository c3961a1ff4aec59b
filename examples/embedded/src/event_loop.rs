//! The event loop: passes inputs to a `WireNode`, and carries out the actions that the node returns.

use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use quorate::durable::{DurableState, Identity, Recover};
use quorate::id::LogId;
use quorate::machine::Machine;
use quorate::node::{WireAction, WireNode, WireOptions};
use quorate::time::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Fallible;
use crate::disk::{Completion, Disk, Storage};
use crate::network::inbound::{self, Inbound};
use crate::network::outbound::Outbound;
use crate::store::StoreError;

/// TCP has no limit of its own. With this one, Raft keeps its default sizes for commands and appends.
const MAX_PACKET_BYTES: usize = 8 << 20;
/// The most inputs that wait for the loop. A thread that finds the queue full blocks, which slows down the
/// peer or the client that it reads from.
const MAX_QUEUED_INPUTS: usize = 256;

/// A machine whose messages can be encoded, and whose records can be passed to the disk thread.
pub trait Embeddable:
    Recover<Message: Serialize + DeserializeOwned, Cell: Clone + Send, Entry: Clone + Send + Sync> + 'static
{
}

impl<M> Embeddable for M where
    M: Recover<Message: Serialize + DeserializeOwned, Cell: Clone + Send, Entry: Clone + Send + Sync>
        + 'static
{
}

/// The code that uses the machine. It runs on the thread of the loop, so it must not block.
pub trait Application<M: Machine> {
    /// What other threads pass to the application through a [`Handle`].
    type Input: Send + 'static;

    /// Handles an input from another thread, usually by making a request.
    fn on_input(&mut self, input: Self::Input, host: &mut Host<M>);

    /// Handles a notice of the machine. An error stops the loop.
    fn on_notice(&mut self, notice: M::Notice, host: &mut Host<M>) -> Fallible;
}

/// The parts of the loop that the application may use.
pub struct Host<M: Machine> {
    node: WireNode<M>,
    started: Instant,
    /// The addresses of the peers, and the connections to them.
    pub peers: Outbound,
}

impl<M: Machine> Host<M> {
    /// Passes a request to the machine.
    pub fn request(&mut self, request: M::Request) {
        self.node.request(request, self.now());
    }

    /// The machine. Its state may be ahead of the disk, so answer reads and writes from notices instead.
    #[must_use]
    pub const fn machine(&self) -> &M {
        self.node.machine()
    }

    fn now(&self) -> Time {
        Time::ZERO.after(self.started.elapsed())
    }
}

/// Everything that can wake the loop. There is a single queue, so that the loop has one thing to wait on.
enum Input<M: Machine, I> {
    Application(I),
    Network(inbound::Event),
    Disk(Completion<M::Cell, M::Entry>),
    Stop,
}

/// Lets other threads reach a loop whose application takes inputs of type `I`.
pub struct Handle<M: Machine, I>(SyncSender<Input<M, I>>);

impl<M: Machine, I> Handle<M, I> {
    /// Queues an input for the application, and blocks while the queue is full. Returns false if the loop
    /// has stopped.
    pub fn send(&self, input: I) -> bool {
        self.0.send(Input::Application(input)).is_ok()
    }

    /// Makes [`EventLoop::run`] return. To the peers this looks like a crash, which is always safe.
    pub fn stop(&self) {
        let _ = self.0.send(Input::Stop);
    }
}

/// One node with its network, its disk and its application.
pub struct EventLoop<M: Machine, A: Application<M>> {
    // Fields are dropped in order, and this one must come before `disk`. Dropping `disk` joins the disk
    // thread, which may be blocked on a full queue until the receiver is gone.
    inputs: Receiver<Input<M, A::Input>>,
    sender: SyncSender<Input<M, A::Input>>,
    host: Host<M>,
    inbound: Inbound,
    disk: Disk<M::Cell, M::Entry>,
    application: A,
}

impl<M: Embeddable, A: Application<M>> EventLoop<M, A> {
    /// Recovers the machine from `store`, and starts the threads for the disk and for incoming connections.
    /// Peers must be able to reach this node at the local address of `listener`.
    pub fn recover(
        identity: Identity,
        config: M::Config,
        store: impl Storage<M::Cell, M::Entry> + DurableState<M::Cell, M::Entry>,
        listener: TcpListener,
        application: A,
    ) -> Fallible<Self> {
        // The id of a new store is generated from the seed, so every start needs a new one. `RandomState`
        // takes its keys from the operating system.
        let seed = RandomState::new().hash_one(());
        let options = WireOptions::new(identity, MAX_PACKET_BYTES, seed);
        // The application's state is in memory, so it is rebuilt from the snapshot and the log.
        let applied = 0;
        let node = WireNode::recover(options, config, &store, applied)?;
        let peers = Outbound::new(listener.local_addr()?)?;

        let (sender, inputs) = sync_channel(MAX_QUEUED_INPUTS);
        let from_network = sender.clone();
        let inbound =
            Inbound::start(listener, move |event| from_network.send(Input::Network(event)).is_ok())?;
        let from_disk = sender.clone();
        let disk = Disk::start(store, move |completion| from_disk.send(Input::Disk(completion)).is_ok());
        let host = Host { node, started: Instant::now(), peers };
        Ok(Self { inputs, sender, host, inbound, disk, application })
    }

    /// A handle for another thread.
    #[must_use]
    pub fn handle(&self) -> Handle<M, A::Input> {
        Handle(self.sender.clone())
    }

    /// The addresses of the peers, so that the caller can add those that it knows at the start.
    pub const fn peers(&mut self) -> &mut Outbound {
        &mut self.host.peers
    }

    /// Runs until [`Handle::stop`], or until the store or the application fails. The node is dropped in
    /// either case. After a failed write it must not continue, because a second fsync can succeed although
    /// the data of the first is lost.
    pub fn run(mut self) -> Fallible {
        loop {
            while let Some(action) = self.host.node.poll(self.host.now()) {
                self.carry_out(action)?;
            }
            self.disk.warn_if_stalled();
            for input in self.wait_for_inputs() {
                match input {
                    Input::Application(input) => self.application.on_input(input, &mut self.host),
                    Input::Network(event) => self.on_network(event),
                    Input::Disk(completion) => self.on_disk(completion)?,
                    Input::Stop => return Ok(()),
                }
            }
        }
    }

    fn carry_out(&mut self, action: WireAction<M>) -> Fallible {
        match action {
            WireAction::Send { to, packet, is_urgent } => self.host.peers.send(to, packet, is_urgent),
            WireAction::Write(records) => self.disk.write(records)?,
            WireAction::Load { log, from, upto } => self.disk.load(log, from..=upto)?,
            WireAction::Measure => self.disk.measure()?,
            WireAction::Notify(notice) => self.application.on_notice(notice, &mut self.host)?,
            WireAction::Unsendable { to, error } => eprintln!("cannot send a message to {to}: {error}"),
        }
        Ok(())
    }

    /// Waits for an input until the next deadline, and then also takes the inputs that are already queued,
    /// so that one fsync serves all of them. Their number is limited, or a busy queue would starve the timers.
    fn wait_for_inputs(&self) -> Vec<Input<M, A::Input>> {
        let until_deadline = self.host.node.deadline().map(|deadline| deadline.since(self.host.now()));
        let timeout = until_deadline.into_iter().chain(self.disk.time_until_warning()).min();
        let first = self.inputs.recv_timeout(timeout.unwrap_or(Duration::MAX));
        first.into_iter().chain(self.inputs.try_iter()).take(MAX_QUEUED_INPUTS).collect()
    }

    fn on_network(&mut self, event: inbound::Event) {
        // Read the clock now, and not before the wait. With an earlier time, the timers and leases that this
        // input starts would end too early.
        let now = self.host.now();
        if let Some((sender, address)) = self.inbound.handle(event, &mut self.host.node, now) {
            self.host.peers.learn_address(sender, address);
        }
    }

    fn on_disk(&mut self, completion: Completion<M::Cell, M::Entry>) -> Fallible {
        self.disk.note_completed(&completion);
        match completion {
            Completion::Written(result) => self.host.node.written(result?),
            Completion::Loaded { log, from, entries, result } => {
                // Report corruption first, so that the machine knows why entries are missing from the load.
                if let Err(error) = result {
                    self.report_corruption(log, error)?;
                }
                self.host.node.loaded(log, from, entries, self.host.now());
            }
            Completion::Measured(Some(space)) => {
                self.host.node.measured(space.used_bytes, space.free_bytes, self.host.now());
            }
            Completion::Measured(None) => {}
        }
        Ok(())
    }

    /// Tells the machine about a corrupt entry, which a replica then replaces with a snapshot of its state.
    /// Returns `error` if it is of another kind, or if the machine has no way to repair its log.
    fn report_corruption(&mut self, log: LogId, error: StoreError) -> Result<(), StoreError> {
        let StoreError::CorruptEntry { index, .. } = error else { return Err(error) };
        let Some(request) = M::damage_request(log, index) else { return Err(error) };
        eprintln!("{error}");
        self.host.request(request);
        Ok(())
    }
}
