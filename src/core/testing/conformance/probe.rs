//! `Probe`, the machine that the conformance suite runs on the driver under test.

use core::time::Duration;

use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{CellId, LogId, NodeId};
use crate::machine::{Capabilities, Context, Effect, Input, InputOf, Machine, Origin};
use crate::time::Time;

pub(super) const CELL: CellId = CellId(0);
pub(super) const LOG: LogId = LogId(0);
/// The receiver reports the origin of this message.
pub(super) const WITH_ORIGIN: u64 = 1_000_000;
/// The receiver does not admit this message.
pub(super) const REFUSED: u64 = 1_000_002;
/// The sender turns this message into [`ADAPTED`] for a capable peer, and into 0 for another one.
pub(super) const UNADAPTED: u64 = 1_000_004;
pub(super) const ADAPTED: u64 = 1_000_006;
/// This message makes the receiver generate random numbers and report them.
pub(super) const DRAW: u64 = 1_000_008;
/// In a script, the node replaces this mark with the milliseconds since the previous request.
pub(super) const ELAPSED: u64 = 1_000_009;

/// A machine that emits the effects in each request, and reports all other inputs at once. Odd messages are urgent.
///
/// The suite reserves the messages and marks from 1,000,000 to 1,000,009.
#[derive(Clone, Debug)]
pub struct Probe {
    recovered: Observation,
    last_request: Time,
    /// Whether this node has sent [`WITH_ORIGIN`]. Doing so changes its origin, which lets the suite check
    /// that the driver transmits the current one.
    has_shown_origin: bool,
    /// The origin that `admit_message` has seen since the last step.
    admitted: Option<Origin>,
}

/// The origin of a [`Probe`].
pub(super) const fn origin(has_shown_origin: bool) -> Origin {
    Origin::new(1, Some(has_shown_origin as u64))
}

/// The request of a [`Probe`]: the effects of one step.
pub type Script = Vec<Effect<u64, u8, u64, u64, Observation>>;

/// The notices of a [`Probe`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// The node has started with this cell, and these indexes and entries.
    Started(Option<u64>, Vec<(u64, u64)>),
    /// This node's message has arrived.
    Received(NodeId, u64),
    /// This timer has expired, so long after the last request.
    Expired(u8, Duration),
    /// The entries from this index on were loaded.
    Loaded(u64, Vec<u64>),
    /// A notice of a script.
    Mark(u64),
    /// A message has arrived, and `admit_message` has seen this origin with it.
    Admitted(Option<Origin>),
    /// The node has drawn these random numbers.
    Drew([u32; 4]),
}

impl Machine for Probe {
    type Config = ();
    type Message = u64;
    type Timer = u8;
    type Request = Script;
    type Cell = u64;
    type Entry = u64;
    type Notice = Observation;

    const CAPABILITIES: Capabilities = Capabilities::bit(32);
    const DRAWS_FROM_SEED_ALONE: bool = true;

    fn for_peer(message: u64, peer: Capabilities) -> Option<u64> {
        Some(match message {
            UNADAPTED if peer.contains(Self::CAPABILITIES) => ADAPTED,
            UNADAPTED => 0,
            _ => message,
        })
    }

    fn origin(&self) -> Option<Origin> {
        Some(origin(self.has_shown_origin))
    }

    fn admit_message(&mut self, _: NodeId, origin: Option<Origin>, message: &u64) -> bool {
        self.admitted = origin;
        *message != REFUSED
    }

    fn is_urgent(message: &u64) -> bool {
        message % 2 == 1
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let admitted = self.admitted.take();
        let observation = match input {
            Input::Start => self.recovered.clone(),
            Input::Message { message: WITH_ORIGIN, .. } => Observation::Admitted(admitted),
            Input::Message { message: DRAW, .. } => {
                Observation::Drew([u32::MAX; 4].map(|upto| cx.choose(upto)))
            }
            Input::Message { from, message } => Observation::Received(from, message),
            Input::Timer(timer) => Observation::Expired(timer, cx.now().since(self.last_request)),
            Input::Loaded { from, entries, .. } => Observation::Loaded(from, entries),
            Input::Request(mut script) => {
                let elapsed = cx.now().since(self.last_request);
                for effect in &mut script {
                    if let Effect::Notify { notice: Observation::Mark(number @ ELAPSED), .. } = effect {
                        *number = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
                    }
                }
                self.last_request = cx.now();
                self.has_shown_origin |=
                    script.iter().any(|it| matches!(it, Effect::Send { message: WITH_ORIGIN, .. }));
                return script.into_iter().for_each(|effect| cx.emit(effect));
            }
        };
        // The suite must see each input when it arrives, even while the disk is paused. The notice says
        // nothing about pending writes, so it need not wait for them.
        cx.notify_immediate(observation);
    }
}

impl Recover for Probe {
    fn recover(
        (): (),
        stored: &(impl DurableState<u64, u64> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        let mut entries = Vec::new();
        stored.entries(LOG, 0, &mut |index, entry| {
            entries.push((index, entry));
            true
        })?;
        let recovered = Observation::Started(stored.cell(CELL)?, entries);
        Ok(Self { recovered, last_request: Time::ZERO, has_shown_origin: false, admitted: None })
    }

    fn check_durable_state(&self, _: &Image<u64, u64>) -> Result<(), &'static str> {
        Ok(())
    }
}
