//! Liveness claims, and the fairness of actions under which they must hold.

use std::hash::Hash;

use crate::hash::fingerprint;
use crate::node::InboxPick;
use crate::spec::Spec;
use crate::world::{Action, ActionOf, CrashPoint, Script, World};

/// How often a possible action must happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fairness {
    /// The action need not ever happen.
    Unfair,
    /// The action happens again and again if it is possible all the time from some moment on.
    Weak,
    /// The action happens again and again if it is possible again and again.
    Strong,
}

impl Fairness {
    /// The fairness that drivers and networks provide: records are written, inputs from the node's own driver
    /// are delivered, timers expire, and of messages that are sent again and again one arrives. Requests,
    /// crashes and losses need not happen. Nor need a timer expire that is
    /// [set anew](crate::spec::Spec::expires_despite_resets) again and again.
    #[must_use]
    pub const fn default_for<M, T, R>(action: &Action<M, T, R>) -> Self {
        match action {
            Action::Deliver(..) | Action::Duplicate(..) => Self::Strong,
            Action::Flush(_) | Action::Inbox(..) | Action::Fire(..) | Action::Tick(..) => Self::Weak,
            Action::Drop(_) | Action::Request(..) | Action::Crash(..) | Action::WrongStart(..) => {
                Self::Unfair
            }
        }
    }
}

/// A liveness claim: whenever `from` holds, `to` holds then or later, provided that eventually only actions
/// that `allowed_forever` permits happen.
pub struct LeadsTo<S: Spec> {
    /// Its name.
    pub name: &'static str,
    /// The premise.
    pub from: fn(&World<S>) -> bool,
    /// What must hold then or later.
    pub to: fn(&World<S>) -> bool,
    /// The actions that may repeat for ever.
    pub allowed_forever: fn(&ActionOf<S>) -> bool,
}

/// Identifies the *fairness class* of an action. Actions of one class count as the same action for fairness.
/// They may differ in the choices of the step, in whether a delivery leaves a duplicate in flight, in the
/// entries that a load returns, in the crash point, and in how far a clock moves.
pub(crate) fn fairness_class<M: Hash, T: Hash, R: Hash>(action: &Action<M, T, R>) -> u64 {
    let any = Script::new();
    let representative = match action {
        Action::Deliver(sent, _) | Action::Duplicate(sent, _) => Action::Deliver(sent.by_ref(), any),
        Action::Drop(sent) => Action::Drop(sent.by_ref()),
        Action::Fire(node, timer, _) => Action::Fire(*node, timer, any),
        Action::Request(node, request, _) => Action::Request(*node, request, any),
        Action::Flush(node) => Action::Flush(*node),
        Action::Inbox(node, pick, _) => {
            Action::Inbox(*node, InboxPick { position: pick.position, ..InboxPick::NEXT }, any)
        }
        Action::Crash(node, ..) => Action::Crash(*node, CrashPoint::after(0), any),
        Action::WrongStart(node, mistake, _) => Action::WrongStart(*node, *mistake, any),
        Action::Tick(node, _) => Action::Tick(*node, 0),
    };
    fingerprint(&representative)
}
