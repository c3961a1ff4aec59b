//! A policy together with its rules for load shedding and pauses, as one machine.

use std::ops::Deref;
use std::time::Duration;

use quorate::machine::{Context, Input, InputOf, Machine, Never, Recorder};
use quorate::resilience::Outcome;
use quorate::resilience::policy::{Config, Notice, Policy, Request};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Shedding {
    pub(super) policy: Policy,
    /// The parameter of [`sheds`]. Without it, the policy takes its plain step.
    pub(super) limit: Option<Duration>,
}

/// The promises of a policy hold for any rule. This one is chosen so that an error in either argument changes the result.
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
        // As in the driver, the pause precedes the end of the call. Without a limit it has no effect.
        if let Input::Request(Request::Finish { outcome: Outcome::Failed, .. }) = input {
            self.policy.pause(Duration::MAX, cx.now());
        }
        // The breakers of these worlds have no jitter, so a step makes no choice.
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

crate::waivers::without_symmetry!(Shedding);
