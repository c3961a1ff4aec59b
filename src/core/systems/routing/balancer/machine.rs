//! The balancer as a [`Machine`]: receives requests, sends notices.

use alloc::vec::Vec;

use super::{Balancer, Config, Outcome, Refusal, Token};
use crate::config::ConfigError;
use crate::id::RequestId;
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::routing::{Endpoint, EndpointId};

/// A request to a [`Balancer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Request {
    /// Calls [`Balancer::update`].
    Update(Vec<Endpoint>),
    /// Calls [`Balancer::pick_for`]. The reply is [`Notice::Picked`] or [`Notice::Refused`].
    Pick {
        /// Correlates the reply.
        id: RequestId,
        /// The key for affinity.
        key: Option<Vec<u8>>,
        /// The endpoints of earlier attempts.
        avoid: Vec<EndpointId>,
    },
    /// Calls [`Balancer::finish`].
    Finish {
        /// The token.
        token: Token,
        /// How the call ended.
        outcome: Outcome,
    },
    /// Calls [`Balancer::checked`].
    Checked {
        /// The endpoint.
        endpoint: EndpointId,
        /// Whether it passed.
        passed: bool,
    },
}

/// A notice from a [`Balancer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Notice {
    /// Make the call, and then finish the token.
    Picked {
        /// The id of the request.
        id: RequestId,
        /// Names the endpoint.
        token: Token,
    },
    /// No endpoint was picked.
    Refused {
        /// The id of the request.
        id: RequestId,
        /// Why.
        reason: Refusal,
    },
    /// The token had ended before, or was not issued here. Nothing has changed.
    FinishRefused(Token),
    /// The endpoints of an update are invalid. Nothing has changed.
    UpdateRefused(ConfigError),
}

impl Machine for Balancer {
    type Config = Config;
    type Message = Never;
    type Timer = Never;
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Input::Request(request) = input else { return };
        let now = cx.now();
        match request {
            Request::Update(endpoints) => {
                if let Err(error) = self.update(endpoints, now) {
                    cx.notify(Notice::UpdateRefused(error));
                }
            }
            Request::Pick { id, key, avoid } => {
                match self.pick_for(key.as_deref(), &avoid, now, |upto| cx.choose(upto)) {
                    Ok(token) => cx.notify(Notice::Picked { id, token }),
                    Err(reason) => cx.notify(Notice::Refused { id, reason }),
                }
            }
            Request::Finish { token, outcome } => {
                if !self.finish(token.clone(), outcome, now) {
                    cx.notify(Notice::FinishRefused(token));
                }
            }
            Request::Checked { endpoint, passed } => self.checked(endpoint, passed, now),
        }
    }
}

recover_as_new!(Balancer);
