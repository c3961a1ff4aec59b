//! Wraps a policy together with a fixed rule for load shedding and for pauses, so that the checker can run
//! them as one machine.

use std::ops::Deref;
use std::time::Duration;

use quorate::machine::{Context, Input, InputOf, Machine, Never, Recorder};
use quorate::resilience::Outcome;
use quorate::resilience::policy::{Config, Notice, Policy, Request};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Shedding {
    pub(super) policy: Policy,
    /// The `limit` argument of [`sheds`]. If it is `None`, the policy sheds nothing.
    pub(super) limit: Option<Duration>,
}

/// The shedding rule of the model. A policy must keep its promises under any rule, so this one need not be
/// sensible. It is an exclusive or, so that a wrong `left` or a wrong `has_rivals` from the policy changes
/// the result.
pub(super) fn sheds(limit: Duration, left: Duration, has_rivals: bool) -> bool {
    (left <= limit) != has_rivals
}

impl Machine for Shedding {
    type Config = Config;
    type Message = Never;
    type Timer = ();
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        // Request the pause before we finish the failed call, as the driver does. This has no effect in
        // worlds whose `max_pause` is zero.
        if let Input::Request(Request::Finish { outcome: Outcome::Failed, .. }) = input {
            self.policy.pause(Duration::MAX, cx.now());
        }
        // The breakers in these worlds have no jitter, so the inner step needs no random choices.
        let mut inner = Recorder::new(cx.now(), &[]);
        match self.limit {
            Some(limit) => {
                self.policy.step_shedding(input, &mut inner, |it| sheds(limit, it.left, it.has_rivals));
            }
            None => self.policy.step(input, &mut inner),
        }
        inner.effects.into_iter().for_each(|effect| cx.emit(effect));
    }
}

impl Deref for Shedding {
    type Target = Policy;

    fn deref(&self) -> &Policy {
        &self.policy
    }
}

crate::support::waivers::without_symmetry!(Shedding);
