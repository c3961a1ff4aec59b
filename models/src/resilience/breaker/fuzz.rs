//! Fuzzing of the breaker: arbitrary requests ([`quorate_check::fuzz`]), random walks through its world, and
//! decoders.

use std::time::Duration;

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::durable::Image;
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf};
use quorate::resilience::breaker::{
    Breaker, Config, Notice, Outcome as Ended, Ratio, Request, SlowCalls, Token,
};
use quorate::time::Delay;
use quorate::wire;

use super::BreakerSpec;
use quorate_check::fuzz::subject::{DiskOf, label};
use quorate_check::fuzz::{Outcome, Subject, world_from_bytes};
use quorate_check::fuzz_targets;
use quorate_check::world::Limits;

/// The size of an encoded breaker without its window and its leases, in bytes.
const FIXED_BYTES: usize = 192;
/// The outcomes to pick from. `Failed` occurs twice, so that the breaker opens often.
const ENDS: [Ended; 5] = [Ended::Failed, Ended::Succeeded, Ended::Failed, Ended::Ignored, Ended::Cancelled];
/// The largest size of one encoded number, in bytes. Each lease encodes two numbers.
const NUMBER_BYTES: usize = 10;

fuzz_targets!("breaker": OneBreaker; step, state, data, world);

/// A breaker with small limits, so that they are reached often.
#[derive(Clone, Copy, Debug)]
pub struct OneBreaker {
    config: Config,
}

/// Identifies a request, so that the fuzzer can match it with its reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ticket {
    /// A request for admission.
    Call(RequestId),
    /// A request to finish this token.
    End(Token),
    /// A change of the mode.
    Mode,
}

impl Subject for OneBreaker {
    type Machine = Breaker;
    type RequestKey = Ticket;

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let mut config = arbitrary_config(u)?;
        if u.ratio(1, 4)? {
            config.window = 200;
        }
        if u.ratio(1, 8)? {
            let longest = Duration::from_nanos(u64::MAX);
            (config.lease, config.open_for.max, config.max_open_for) = (longest, longest, None);
        }
        Ok(Self { config })
    }

    fn node(&self) -> (NodeId, Config) {
        (NodeId(1), self.config)
    }

    /// A breaker stores nothing.
    fn arbitrary_disk(&self, _: &mut Unstructured<'_>) -> Drawn<(DiskOf<Self>, u64)> {
        Ok((Image::default(), 0))
    }

    fn arbitrary_input(&self, breaker: &Breaker, u: &mut Unstructured<'_>) -> Drawn<InputOf<Breaker>> {
        Ok(Input::Request(arbitrary_request(breaker, u)?))
    }

    fn request_key(&self, request: &Request) -> Option<Ticket> {
        Some(match request {
            Request::Acquire { id } => Ticket::Call(*id),
            Request::Finish { token, .. } => Ticket::End(token.clone()),
            Request::SetMode(_) => Ticket::Mode,
        })
    }

    fn answered_request(&self, notice: &Notice) -> Option<Ticket> {
        match notice {
            Notice::Admitted { id, .. } | Notice::Refused { id, .. } => Some(Ticket::Call(*id)),
            Notice::Finished { token, .. } | Notice::FinishRefused { token, .. } => {
                Some(Ticket::End(token.clone()))
            }
            Notice::ModeSet(_) => Some(Ticket::Mode),
            _ => None,
        }
    }

    fn check_invariants(&self, breaker: &Breaker) -> Result<(), String> {
        Ok(breaker.check()?)
    }

    fn check_limits(&self, breaker: &Breaker) -> Result<(), String> {
        let (window, places) = (self.config.window as usize, self.config.max_in_flight as usize);
        let most = FIXED_BYTES + window * (2 + NUMBER_BYTES) + places * 2 * NUMBER_BYTES;
        wire::encode(breaker, most, &mut Vec::new()).map_err(|error| format!("{error}: {breaker:?}"))
    }

    fn role(&self, breaker: &Breaker) -> String {
        label(&breaker.state())
    }
}

/// A valid configuration with small limits, so that they are reached often.
fn arbitrary_config(u: &mut Unstructured<'_>) -> Drawn<Config> {
    let mut config = Config::default();
    config.window = u.int_in_range(1..=6)?;
    config.min_calls = u.int_in_range(1..=config.window)?;
    config.probes = u.int_in_range(1..=4)?;
    config.max_in_flight = u.int_in_range(1..=4)?;
    config.probes_in_flight = u.int_in_range(1..=config.max_in_flight)?;
    let mut ratio = || {
        let denominator = u.int_in_range(1..=4)?;
        let numerator = u.int_in_range(1..=denominator)?;
        Ratio::new(numerator, denominator).map_err(|_| arbitrary::Error::IncorrectFormat)
    };
    (config.threshold, config.probe_threshold) = (ratio()?, ratio()?);
    let nanos = |u: &mut Unstructured<'_>| Ok(Duration::from_nanos(u.int_in_range(1..=5)?));
    config.lease = nanos(u)?;
    let open_for = nanos(u)?;
    let longest = if u.arbitrary()? { open_for.saturating_add(nanos(u)?) } else { open_for };
    config.open_for = Delay::between(open_for, longest);
    let options: u8 = u.arbitrary()?;
    config.max_age = (options & 1 != 0).then_some(config.lease + open_for);
    let slow = SlowCalls { after: open_for.min(config.lease), threshold: config.probe_threshold };
    config.slow = (options & 2 != 0).then_some(slow);
    config.max_open_for = (options & 4 != 0).then_some(longest * 3);
    Ok(config)
}

/// Generates a request: mostly to admit a call or to finish a token, and occasionally to change the mode. The
/// token may be outstanding, long finished, not issued yet, or made up.
fn arbitrary_request(breaker: &Breaker, u: &mut Unstructured<'_>) -> Drawn<Request> {
    if u.ratio(2, 5)? {
        return Ok(Request::Acquire { id: RequestId(u.int_in_range(0..=3)?) });
    }
    let outcome = u.choose(&ENDS)?;
    let outcome = *outcome;
    let outstanding: Vec<Token> = breaker.outstanding().collect();
    if !outstanding.is_empty() && u.arbitrary()? {
        return Ok(Request::Finish { token: u.choose(&outstanding)?.clone(), outcome });
    }
    let generation = match u.int_in_range(0..=15)? {
        0 => u.arbitrary()?,
        1 => breaker.generation().0.wrapping_sub(1),
        2 => breaker.generation().0.wrapping_add(1),
        3 => return Ok(Request::SetMode(u.arbitrary()?)),
        _ => breaker.generation().0,
    };
    let serial = if u.ratio(1, 16)? { u.arbitrary()? } else { u.int_in_range(0..=15_u64)? };
    let bytes = [generation.to_le_bytes(), serial.to_le_bytes()].concat();
    let token = Token::arbitrary(&mut Unstructured::new(&bytes))?;
    Ok(Request::Finish { token, outcome })
}

/// Walks through a world of a breaker, its callers, its clock and the reference model. The first bytes
/// configure the breaker; each following pair of bytes selects the next action.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits { crashes: Some(0), ..Limits::default() }, |u| {
        let config = arbitrary_config(u)?;
        Ok(BreakerSpec { config, modes: u.ratio(1, 4)?, ..BreakerSpec::new() })
    })
}
