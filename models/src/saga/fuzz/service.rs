//! Fuzz subject: one service among orchestrators that may send anything.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Input, InputOf};
use quorate::saga::service::{Config, Member, Notice, Request};
use quorate::saga::{Call, Epoch, IdempotencyKey, Message, SagaId, StepId, TaskId};

use super::{Bytes, Service};
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// The service, and the orchestrators that may call it.
const ME: NodeId = NodeId(0);
const OWNERS: u64 = 3;

/// A service with low limits.
#[derive(Clone, Debug)]
pub struct OneService {
    config: Arc<Config>,
}

impl OneService {
    /// An idempotency key, mostly a retained one.
    fn any_key(machine: &Service, u: &mut Unstructured<'_>) -> Drawn<IdempotencyKey> {
        let known: Vec<IdempotencyKey> = machine.keys().map(|(key, _)| key).collect();
        match u.int_in_range(0..=7)? {
            0 => u.arbitrary(),
            1..=4 if !known.is_empty() => u.choose(&known).copied(),
            _ => Ok(IdempotencyKey {
                owner: NodeId(u.int_in_range(1..=OWNERS)?),
                saga: SagaId(u.int_in_range(0..=7)?),
                step: StepId(u.int_in_range(0..=1)?),
            }),
        }
    }

    fn any_call(machine: &Service, u: &mut Unstructured<'_>) -> Drawn<(NodeId, Message<Bytes>)> {
        let key = Self::any_key(machine, u)?;
        let owner = machine.owner(key.owner).unwrap_or_default();
        let from = if u.ratio(1, 16)? { NodeId(u.int_in_range(0..=OWNERS)?) } else { key.owner };
        let call = Call {
            key,
            epoch: Epoch(pick::near(u, owner.epoch.0)?),
            attempt: u.int_in_range(0..=2)?,
            action: u.arbitrary()?,
            low_watermark: if u.ratio(1, 4)? {
                SagaId(pick::near(u, key.saga.0)?)
            } else {
                owner.low_watermark
            },
            task: TaskId(u.int_in_range(0..=1)?),
            input: pick::payload(u)?,
        };
        Ok((from, Message::Call(call)))
    }
}

impl Subject for OneService {
    type Machine = Service;
    type RequestKey = IdempotencyKey;

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let mut config = Config::new(ClusterId(1));
        pick::limits(u, [&mut config.max_owners, &mut config.max_keys, &mut config.max_input_bytes])?;
        if config.max_keys < 16 {
            config.set_max_log_entries(config.max_keys as u64 * 2 + u.int_in_range(0..=4)?);
        }
        Ok(Self { config: Arc::new(config) })
    }

    fn node(&self) -> (NodeId, Member) {
        (ME, Member { me: ME, config: Arc::clone(&self.config) })
    }

    fn arbitrary_input(&self, machine: &Service, u: &mut Unstructured<'_>) -> Drawn<InputOf<Service>> {
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2..=7 => {
                let key = Self::any_key(machine, u)?;
                Input::Request(match u.int_in_range(0..=3)? {
                    0 => Request::Done { key },
                    1 => Request::Refused { key },
                    2 => Request::Undone { key },
                    _ => Request::Failed { key },
                })
            }
            _ => {
                let (from, message) = Self::any_call(machine, u)?;
                Input::Message { from, message }
            }
        })
    }

    fn request_key(&self, request: &Request) -> Option<IdempotencyKey> {
        Some(request.key())
    }

    fn answered_request(&self, notice: &Notice<Bytes>) -> Option<IdempotencyKey> {
        match notice {
            Notice::Accepted { key } | Notice::Refused { key, .. } => Some(*key),
            _ => None,
        }
    }

    fn check_invariants(&self, machine: &Service) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Service) -> Result<(), String> {
        at_most("log entries", machine.log_entries(), self.config.max_log_entries())?;
        at_most("keys", machine.keys().len(), self.config.max_keys)
    }

    fn role(&self, machine: &Service) -> String {
        machine.keys().last().map(|(_, stage)| label(&stage)).unwrap_or_default()
    }
}
