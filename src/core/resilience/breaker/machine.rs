//! The breaker as a [`Machine`]: receives requests, sends notices.

use super::{Breaker, Change, Event, FinishError, Generation, Mode, Outcome, Refusal, Token};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{RequestId, no_nodes_inside};
use crate::machine::{Context, Input, InputOf, Machine, Never};

/// A request to a breaker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Request {
    /// Requests admission for a call. The reply is [`Notice::Admitted`] or [`Notice::Refused`].
    Acquire {
        /// Correlates the reply.
        id: RequestId,
    },
    /// Ends a token. The reply is [`Notice::Finished`] or [`Notice::FinishRefused`].
    Finish {
        /// The token.
        token: Token,
        /// How the call ended.
        outcome: Outcome,
    },
    /// Calls [`Breaker::set_mode`]. The reply is [`Notice::ModeSet`].
    SetMode(Mode),
}

/// A notice from a breaker. All notices are immediate effects, because a breaker persists nothing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Notice {
    /// The call may be made. The caller must finish `token` after it.
    Admitted {
        /// The id of the request.
        id: RequestId,
        /// To be finished once.
        token: Token,
    },
    /// The call must not be made.
    Refused {
        /// The id of the request.
        id: RequestId,
        /// Why the call was rejected, and when to retry.
        reason: Refusal,
    },
    /// The token has ended as requested.
    Finished {
        /// The token.
        token: Token,
        /// How it ended.
        outcome: Outcome,
    },
    /// The token was not outstanding. Its end changed nothing.
    FinishRefused {
        /// The token.
        token: Token,
        /// Why the token was not outstanding.
        reason: FinishError,
    },
    /// The token's lease expired: the token has ended and counts as failed.
    LeaseExpired {
        /// The token.
        token: Token,
    },
    /// The breaker changed its state. Follows directly after the notice of its cause, if there is one.
    Changed {
        /// The generation that begins with this transition.
        generation: Generation,
        /// The transition.
        change: Change,
    },
    /// The breaker has this mode now.
    ModeSet(Mode),
}

no_nodes_inside!(Request, Notice);

impl Machine for Breaker {
    type Config = super::Config;
    type Message = Never;
    type Timer = Never;
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let request = match input {
            Input::Request(request) => request,
            Input::Start | Input::Loaded { .. } => return,
            Input::Message { message, .. } => match message {},
            Input::Timer(timer) => match timer {},
        };
        // A breaker persists nothing, so there is no fsync to wait for, and every notice can use
        // `notify_immediate`.
        let now = cx.now();
        while let Some(event) = self.poll(now, |upto| cx.choose(upto)) {
            let change = match event {
                Event::LeaseExpired { token, change } => {
                    cx.notify_immediate(Notice::LeaseExpired { token });
                    change
                }
                Event::HalfOpened => Some(Change::HalfOpened),
            };
            self.notify_change(change, cx);
        }
        match request {
            Request::Acquire { id } => cx.notify_immediate(match self.acquire(now, |_| 0) {
                Ok(token) => Notice::Admitted { id, token },
                Err(reason) => Notice::Refused { id, reason },
            }),
            Request::SetMode(mode) => {
                self.set_mode(mode);
                cx.notify_immediate(Notice::ModeSet(mode));
            }
            Request::Finish { token, outcome } => {
                match self.finish(token.clone(), outcome, now, |upto| cx.choose(upto)) {
                    Ok(change) => {
                        cx.notify_immediate(Notice::Finished { token, outcome });
                        self.notify_change(change, cx);
                    }
                    Err(reason) => cx.notify_immediate(Notice::FinishRefused { token, reason }),
                }
            }
        }
    }
}

/// A breaker has no durable state: after a restart it is new.
impl Recover for Breaker {
    fn recover(
        config: super::Config,
        _stored: &(impl DurableState<Never, Never> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        Self::new(config).map_err(RecoverError::config)
    }

    fn check_durable_state(&self, _image: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Breaker {
    fn notify_change(&self, change: Option<Change>, cx: &mut impl Context<Self>) {
        if let Some(change) = change {
            cx.notify_immediate(Notice::Changed { generation: self.generation, change });
        }
    }
}
