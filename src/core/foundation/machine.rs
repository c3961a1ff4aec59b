//! The contract of every protocol: a deterministic state machine takes one input, and returns its next state and an
//! ordered list of effects.
//!
//! A machine does no I/O, reads no clock and draws no random number. An event loop feeds it [`Input`]s and carries
//! out its [`Effect`]s, in the order and at the time that the [ledger](crate::ledger) allows.
//!
//! Inputs, effects, records and the ledger are generic over a machine's component types (its messages, timers
//! and so on) and not over the machine itself. With a parameter `M: Machine`, `derive` would require the
//! machine to implement `Clone` and `Hash`. Aliases such as [`EffectOf`] fill in the component types for a
//! given machine.

mod capabilities;
mod codec;
pub(crate) mod inner;
pub(crate) mod room;

use alloc::vec::Vec;

use crate::config::ConfigError;
use crate::durable::Record;
use crate::id::{LogId, NodeId};
use crate::time::{Delay, Time};

pub use capabilities::Capabilities;
pub use codec::Codec;
pub use inner::InnerContext;

/// A distributed protocol, or one node of it, as a pure state machine.
///
/// # Promises
/// - **Total**: [`step`](Self::step) accepts every input in every state; it never panics, overflows or loops.
/// - **Pure**: the same state, input, time and choices give the same state and effects, on every platform.
/// - **Only effects are final**: the state in memory is ahead of the disk. Do not reply to clients from getters: their
///   state may be lost in a crash until an effect reports it.
///
/// A machine needs only its types and `step`. The items after `stepped` have defaults: they fit a machine to a transport,
/// to a store, and to peers of other releases.
pub trait Machine: Sized {
    /// The configuration of a node, passed in when it is created or recovered.
    type Config;
    /// The messages between peers; [`Never`] if there are no peers. They must be comparable, because the
    /// ledger drops a message that is identical to the one queued directly before it, while both wait for the
    /// disk.
    type Message: PartialEq;
    /// The names of the machine's timers: a small finite set.
    type Timer: Copy + Ord;
    /// The requests of the embedding application, with a correlation id where it expects an answer.
    type Request;
    /// The values of the machine's durable cells.
    type Cell;
    /// The entries of the machine's durable logs.
    type Entry;
    /// The notices to the embedding application: notifications, and answers to requests.
    type Notice;

    /// Processes one input: updates the state in place and emits the effects through `cx`.
    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>);

    /// The pure form of [`step`](Self::step): returns the next state and the effects, and leaves `self` unchanged.
    ///
    /// `choices` are the results of [`Context::choose`], in order. Once they are used up, every choice is 0.
    #[must_use]
    fn stepped(&self, input: InputOf<Self>, now: Time, choices: &[u32]) -> (Self, Vec<EffectOf<Self>>)
    where
        Self: Clone,
    {
        let mut next = self.clone();
        let mut cx = Recorder::new(now, choices);
        next.step(input, &mut cx);
        (next, cx.effects)
    }

    /// The optional messages that this release can decode. A driver announces them to each peer.
    const CAPABILITIES: Capabilities = Capabilities::NONE;

    /// If true, a node derives its random numbers from its seed and does not mix in the clock. Only the
    /// conformance suite sets this: it must detect a driver that reuses a seed, and the clock would hide that
    /// mistake.
    #[doc(hidden)]
    const DRAWS_FROM_SEED_ALONE: bool = false;

    /// Adapts `message` to a receiver that has announced the capabilities `peer`. `None` if the message has no form that the
    /// receiver can decode: it then counts as lost. A driver calls this for every message to another node.
    #[must_use]
    fn for_peer(message: Self::Message, peer: Capabilities) -> Option<Self::Message> {
        let _ = peer;
        Some(message)
    }

    /// The node that `config` is meant for, if it names one. A node refuses to run the machine under another id.
    #[must_use]
    fn configured_node(config: &Self::Config) -> Option<NodeId> {
        let _ = config;
        None
    }

    /// Mixes `seed` into each number of `config` that must differ from one start to the next, such as the epoch of a CRDT replica.
    /// A node calls this before it recovers the machine. By default, nothing changes.
    fn seed_config(config: &mut Self::Config, seed: u64) {
        let _ = (config, seed);
    }

    /// Adapts the limits in `config` to a transport whose encoded messages have at most `max_bytes`. By default, nothing changes.
    ///
    /// # Errors
    /// A limit that the application has set needs longer messages.
    fn fit_to_messages(config: &mut Self::Config, max_bytes: usize) -> Result<(), ConfigError> {
        let _ = (config, max_bytes);
        Ok(())
    }

    /// Builds the request that tells the machine the size of its store, and the bytes by which the store can
    /// still grow. `None` if the machine does not limit its disk usage.
    #[must_use]
    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        let _ = (used_bytes, free_bytes);
        None
    }

    /// Builds the request that tells the machine about a corrupt entry, which the store cannot read. A load
    /// then returns only the entries before that one. `None` if the machine cannot continue without an entry;
    /// a failed load then stops the node.
    #[must_use]
    fn damage_request(log: LogId, index: u64) -> Option<Self::Request> {
        let _ = (log, index);
        None
    }

    /// Whether `message` may overtake others on its way, and must not wait behind megabytes of them: a heartbeat, for example.
    /// A driver sends urgent messages over a connection of their own, and passes them to the receiving machine first.
    #[must_use]
    fn is_urgent(message: &Self::Message) -> bool {
        let _ = message;
        false
    }

    /// The address of `node` in the machine's own list of members, if it has one. A node sends packets there.
    #[must_use]
    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        let _ = node;
        None
    }

    /// What identifies this node beyond its configured ids. A driver sends it beside the messages: the value that
    /// accompanies a message must have been read after the step that emitted the message.
    #[must_use]
    fn origin(&self) -> Option<Origin> {
        None
    }

    /// Whether a message from another node may be stepped. A driver calls this directly before the step, and drops the
    /// message otherwise. `origin` is the [origin](Self::origin) that came with the message.
    ///
    /// This is the only method beside `step` that may change the state, for example to note a refused sender. It emits nothing.
    #[must_use]
    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        let _ = (from, origin, message);
        true
    }
}

/// The random ids that distinguish a sender from a node with the same configuration in another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Origin {
    /// The id of the sender's store; 0 if it has no random one.
    pub store: u64,
    /// The identity of its cluster, if the sender knows one.
    pub cluster: Option<u64>,
}

impl Origin {
    /// The origin with these ids.
    #[must_use]
    pub const fn new(store: u64, cluster: Option<u64>) -> Self {
        Self { store, cluster }
    }
}

/// A type without values: for the messages of a machine without peers, or the timers of a machine without timers.
/// Unlike [`Infallible`](core::convert::Infallible) it supports serde.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_enums, reason = "there is nothing to add to nothing")]
pub enum Never {}

/// Always fails: there is no value to generate.
#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for Never {
    fn arbitrary(_: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        Err(arbitrary::Error::IncorrectFormat)
    }
}

/// An input of a machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "a driver must handle every input it can feed")]
pub enum Input<M, T, R, E> {
    /// The node starts, new or recovered. This is the first input after every start; the machine sets its timers.
    Start,
    /// A message arrived from a peer. It may be late, duplicated or reordered. A message from the node itself arrives
    /// only once every record before it is durable.
    Message {
        /// The sender, as authenticated by the driver.
        from: NodeId,
        /// The message.
        message: M,
    },
    /// A timer expired. An expiry is safe at any time, even of a timer that was never set.
    Timer(T),
    /// A request of the application.
    Request(R),
    /// The reply to [`Effect::Load`]: the requested entries, or as many of them as exist and fit.
    Loaded {
        /// The log that was read.
        log: LogId,
        /// The index of the first entry in `entries`.
        from: u64,
        /// Consecutive entries; empty if there is no entry at `from`.
        entries: Vec<E>,
    },
}

/// When an effect may leave the node, relative to the records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the two sides of durability; there is no third")]
pub enum Release {
    /// After every record emitted before it is durable, and after every earlier after-persist effect.
    AfterPersist,
    /// At once, even if earlier records are not durable yet. Each use claims that this is safe; the checker tests the
    /// claim.
    Immediate,
}

/// What a machine asks its driver to do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "a driver that skipped an effect would break the machine")]
pub enum Effect<M, T, V, E, N> {
    /// Make this record durable, after all records before it.
    Persist(Record<V, E>),
    /// Send a message over the network, which may lose, delay, duplicate or reorder it. A message to the node itself
    /// does not use the network: it comes back as an input.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: M,
        /// When it may leave. A message to the node itself is always [`Release::AfterPersist`], whatever this says.
        release: Release,
    },
    /// Set a timer. A timer that is already set under this name is replaced.
    SetTimer {
        /// Its name.
        timer: T,
        /// How long to wait.
        after: Delay,
    },
    /// Cancel a timer. Has no effect on a timer that is not set.
    CancelTimer(T),
    /// Notify the application.
    Notify {
        /// The notice.
        notice: N,
        /// When it may leave.
        release: Release,
    },
    /// Read the entries `from..=upto` of a log. The reply is one [`Input::Loaded`], with at least one entry if there
    /// is an entry at `from`, and otherwise no more bytes than the driver allows. The read always waits for the
    /// records before it, so it includes them.
    Load {
        /// The log to read.
        log: LogId,
        /// The first index wanted.
        from: u64,
        /// The last index wanted.
        upto: u64,
    },
}

/// The inputs of machine `Mc`.
pub type InputOf<Mc> =
    Input<<Mc as Machine>::Message, <Mc as Machine>::Timer, <Mc as Machine>::Request, <Mc as Machine>::Entry>;

/// The effects of machine `Mc`.
pub type EffectOf<Mc> = Effect<
    <Mc as Machine>::Message,
    <Mc as Machine>::Timer,
    <Mc as Machine>::Cell,
    <Mc as Machine>::Entry,
    <Mc as Machine>::Notice,
>;

/// The durable records of machine `Mc`.
pub type RecordOf<Mc> = Record<<Mc as Machine>::Cell, <Mc as Machine>::Entry>;

/// The environment of one step: the current time, a source of choices, and a sink for effects.
///
/// To step one machine inside another, use an [`InnerContext`].
pub trait Context<Mc: Machine> {
    /// The time on the node's monotonic clock. It must be read after the input has arrived. Safety holds even if the clock
    /// goes back, except for leases, which state their bound on the clock error.
    fn now(&self) -> Time;

    /// Chooses a number below `upto` (0 if `upto` is 0 or 1): at random in a driver, exhaustively in a model checker.
    fn choose(&mut self, upto: u32) -> u32;

    /// Emits one effect. The order of calls is the order of effects.
    fn emit(&mut self, effect: EffectOf<Mc>);

    /// Whether a step may [choose](Self::choose) among all `u32` values, as it does to generate a random id.
    /// A model check tries every result of a choice, so it returns false. A Raft leader then does not
    /// generate an identity for a cluster that lacks one.
    #[doc(hidden)]
    fn can_draw(&self) -> bool {
        true
    }

    /// Whether the driver's encoding reads `message` back as written. A machine asks this about a message with the payload of
    /// a request, and refuses the request otherwise. The default is true, for drivers that encode nothing.
    fn can_encode(&self, message: &dyn Fn() -> Mc::Message) -> bool {
        let _ = message;
        true
    }

    /// The encoding of the driver. Without one, as by default, a machine sends each message as a whole.
    fn codec(&self) -> Option<Codec<Mc::Message>> {
        None
    }

    /// The longest message that the driver delivers, in bytes. A machine refuses a request that would need a longer one.
    ///
    /// A machine inside another one has no [`codec`](Self::codec). Its context forwards this method and the next one.
    fn max_message_bytes(&self) -> usize {
        self.codec().map_or(usize::MAX, |codec| codec.max_bytes)
    }

    /// The length of `message` in the driver's encoding. `None` if the driver encodes nothing, or cannot encode it.
    fn encoded_bytes(&self, message: &dyn Fn() -> Mc::Message) -> Option<usize> {
        self.codec()?.encoded_bytes(&message())
    }

    /// Emits [`Effect::Persist`].
    fn persist(&mut self, record: RecordOf<Mc>) {
        self.emit(Effect::Persist(record));
    }

    /// Emits an [`Effect::Send`] that waits until the records before it are durable.
    fn send(&mut self, to: NodeId, message: Mc::Message) {
        self.emit(Effect::Send { to, message, release: Release::AfterPersist });
    }

    /// Emits an [`Effect::Send`] that may leave at once. The caller claims that the message is safe even if no record
    /// of this step becomes durable.
    fn send_immediate(&mut self, to: NodeId, message: Mc::Message) {
        self.emit(Effect::Send { to, message, release: Release::Immediate });
    }

    /// Emits [`Effect::SetTimer`].
    fn set_timer(&mut self, timer: Mc::Timer, after: Delay) {
        self.emit(Effect::SetTimer { timer, after });
    }

    /// Emits [`Effect::CancelTimer`].
    fn cancel_timer(&mut self, timer: Mc::Timer) {
        self.emit(Effect::CancelTimer(timer));
    }

    /// Emits an [`Effect::Notify`] that waits until the records before it are durable.
    ///
    /// The same fsync may cover later records, so a crash can lose the notice and keep those. If the
    /// application must receive the notice, repeat it after each restart until the application confirms it.
    fn notify(&mut self, notice: Mc::Notice) {
        self.emit(Effect::Notify { notice, release: Release::AfterPersist });
    }

    /// Emits an [`Effect::Notify`] that may leave at once, even if no record of this step becomes durable.
    fn notify_immediate(&mut self, notice: Mc::Notice) {
        self.emit(Effect::Notify { notice, release: Release::Immediate });
    }

    /// Emits [`Effect::Load`].
    fn load(&mut self, log: LogId, from: u64, upto: u64) {
        self.emit(Effect::Load { log, from, upto });
    }
}

/// A context that records effects: for tests, for model checkers, and for [`Machine::stepped`].
#[allow(missing_debug_implementations, reason = "a machine's component types need not be Debug")]
pub struct Recorder<'a, Mc: Machine> {
    now: Time,
    script: &'a [u32],
    /// The emitted effects, in order.
    pub effects: Vec<EffectOf<Mc>>,
    /// The `upto` of every choice, in order. A model checker uses it to enumerate the other choices.
    pub choice_bounds: Vec<u32>,
}

impl<'a, Mc: Machine> Recorder<'a, Mc> {
    /// Creates a recorder at time `now`. Choices follow `script`, then are 0. A scripted value is taken modulo
    /// `upto`.
    #[must_use]
    pub const fn new(now: Time, script: &'a [u32]) -> Self {
        Self { now, script, effects: Vec::new(), choice_bounds: Vec::new() }
    }
}

impl<Mc: Machine> Context<Mc> for Recorder<'_, Mc> {
    fn now(&self) -> Time {
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        let scripted = self.script.get(self.choice_bounds.len()).copied().unwrap_or(0);
        self.choice_bounds.push(upto);
        scripted.checked_rem(upto).unwrap_or(0)
    }

    fn emit(&mut self, effect: EffectOf<Mc>) {
        self.effects.push(effect);
    }
}
