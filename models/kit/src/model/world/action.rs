//! The actions that lead from one world to the next.

use quorate::id::{NodeId, Permutation, Permute};
use smallvec::SmallVec;

use super::Mistake;
use crate::network::Envelope;
use crate::node::{CrashCut, InboxPick};
use crate::spec::{MessageOf, RequestOf, TimerOf};

/// The results of the choices in one step.
pub type Script = SmallVec<u32, 2>;

/// An action: something that can happen next in a world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action<M, T, R> {
    /// A message is delivered and leaves the network.
    Deliver(Envelope<M>, Script),
    /// A message is delivered, and a copy stays in flight.
    Duplicate(Envelope<M>, Script),
    /// A message is lost.
    Drop(Envelope<M>),
    /// A timer that is set expires, whether or not it is due.
    Fire(NodeId, T, Script),
    /// The application makes a request.
    Request(NodeId, R, Script),
    /// The next record becomes durable, and the effects that waited only for it leave the node.
    Flush(NodeId),
    /// The node receives an input from its own driver.
    Inbox(NodeId, InboxPick, Script),
    /// The node crashes at this point, and recovers from its disk.
    Crash(NodeId, CrashPoint<M, T, R>, Script),
    /// The node crashes and loses all pending effects. An operator then starts it by mistake with the wrong
    /// disk or the wrong configuration. If recovery refuses that, the node is started again with its own disk.
    WrongStart(NodeId, Mistake, Script),
    /// The node's clock moves by this number of nanoseconds.
    Tick(NodeId, i64),
}

/// The moment of a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CrashPoint<M, T, R> {
    /// Between two steps. The cut says which of the effects that wait for the disk still happen.
    Pending(CrashCut),
    /// While the outputs of a step leave the node one by one. Every effect that waits for the disk is lost.
    InStep {
        /// The action that runs the step. If that is a crash or a wrong start, the step is the `Start` that follows it.
        step: Box<Action<M, T, R>>,
        /// How many of its outputs leave.
        outputs: usize,
    },
}

impl<M, T, R> CrashPoint<M, T, R> {
    /// The point after the first `kept` pending changes have happened.
    #[must_use]
    pub const fn after(kept: usize) -> Self {
        Self::Pending(CrashCut::after(kept))
    }

    /// What happens to the effects that wait for the disk.
    pub(crate) fn cut(&self) -> CrashCut {
        match self {
            Self::Pending(cut) => *cut,
            Self::InStep { step, .. } => match &**step {
                Action::Crash(_, earlier, _) => earlier.cut(),
                _ => CrashCut::after(0),
            },
        }
    }
}

/// Timers are not renamed: see [`TimerName`](crate::spec::TimerName).
impl<M: Permute + Clone, T, R: Permute> Permute for Action<M, T, R> {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Deliver(envelope, _) | Self::Duplicate(envelope, _) | Self::Drop(envelope) => {
                envelope.permute(by);
            }
            Self::Request(node, request, _) => {
                node.permute(by);
                request.permute(by);
            }
            Self::WrongStart(node, mistake, _) => {
                node.permute(by);
                mistake.permute(by);
            }
            Self::Crash(node, CrashPoint::InStep { step, .. }, _) => {
                node.permute(by);
                Self::permute(step, by);
            }
            Self::Fire(node, ..)
            | Self::Flush(node)
            | Self::Inbox(node, ..)
            | Self::Crash(node, CrashPoint::Pending(_), _)
            | Self::Tick(node, _) => node.permute(by),
        }
    }
}

/// The actions of a protocol.
pub type ActionOf<S> = Action<MessageOf<S>, TimerOf<S>, RequestOf<S>>;

impl<M, T, R> Action<M, T, R> {
    /// The node that the action affects; `None` if a message is lost.
    #[must_use]
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::Deliver(envelope, _) | Self::Duplicate(envelope, _) => Some(envelope.to),
            Self::Fire(node, ..)
            | Self::Request(node, ..)
            | Self::Flush(node)
            | Self::Inbox(node, ..)
            | Self::Crash(node, ..)
            | Self::WrongStart(node, ..)
            | Self::Tick(node, _) => Some(*node),
            Self::Drop(_) => None,
        }
    }

    /// The first step that this crash interrupts, or else the action itself.
    pub(crate) fn step(&self) -> &Self {
        match self {
            Self::Crash(_, CrashPoint::InStep { step, .. }, _) => step.step(),
            _ => self,
        }
    }

    /// The script of this action: the results of the calls to `cx.choose` in its step. Empty if it runs no
    /// step.
    pub(crate) fn choices(&self) -> &[u32] {
        match self {
            Self::Deliver(_, script)
            | Self::Duplicate(_, script)
            | Self::Fire(_, _, script)
            | Self::Request(_, _, script)
            | Self::Inbox(_, _, script)
            | Self::Crash(_, _, script)
            | Self::WrongStart(_, _, script) => script,
            Self::Drop(_) | Self::Flush(_) | Self::Tick(..) => &[],
        }
    }

    /// Mutable access to the script of this action. `None` if the action does not step a machine.
    pub(crate) const fn script_mut(&mut self) -> Option<&mut Script> {
        match self {
            Self::Deliver(_, script)
            | Self::Duplicate(_, script)
            | Self::Fire(_, _, script)
            | Self::Request(_, _, script)
            | Self::Inbox(_, _, script)
            | Self::Crash(_, _, script)
            | Self::WrongStart(_, _, script) => Some(script),
            Self::Drop(_) | Self::Flush(_) | Self::Tick(..) => None,
        }
    }
}
