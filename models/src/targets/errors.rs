//! Fuzzing of the texts of errors. Most errors travel in messages, so a peer chooses their fields, and a node logs them.

use std::fmt::{Debug, Display};
use std::mem::discriminant;

use quorate_check::fuzz::{Outcome, one_of};
use serde::de::DeserializeOwned;

/// The first byte selects the type of error. Types without their feature are left out.
///
/// # Errors
/// The violated property.
#[inline]
pub fn errors(bytes: &[u8]) -> Outcome {
    one_of(
        bytes,
        &[
            #[cfg(feature = "resilience")]
            texts::<quorate::resilience::breaker::Refusal>,
            #[cfg(feature = "commit")]
            texts::<quorate::commit::Rejection>,
            #[cfg(feature = "commit")]
            texts::<quorate::commit::coordinator::Refusal>,
            #[cfg(feature = "commit")]
            texts::<quorate::commit::participant::Refusal>,
            #[cfg(feature = "coordination")]
            texts::<quorate::coordination::keyspace::KeyspaceError>,
            #[cfg(feature = "crdt")]
            texts::<quorate::crdt::Refusal>,
            #[cfg(feature = "events")]
            texts::<quorate::events::EventError>,
            #[cfg(feature = "events")]
            texts::<quorate::events::broker::BrokerError>,
            #[cfg(feature = "leaderless")]
            texts::<quorate::leaderless::Error>,
            #[cfg(feature = "resilience")]
            texts::<quorate::resilience::policy::Refusal>,
            #[cfg(feature = "raft")]
            texts::<quorate::raft::ChangeError>,
            #[cfg(feature = "raft")]
            texts::<quorate::raft::Refusal>,
            #[cfg(feature = "raft")]
            texts::<quorate::raft::Rejection>,
            #[cfg(feature = "replicated")]
            texts::<quorate::replicated::Cause>,
            #[cfg(feature = "replicated")]
            texts::<quorate::replicated::Halt>,
            #[cfg(feature = "rpc")]
            texts::<quorate::rpc::CallError>,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::RequestRefusal>,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::Rejection>,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::choreography::Rejection>,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::service::Refusal>,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::service::Rejection>,
            #[cfg(feature = "sharding")]
            texts::<quorate::sharding::MapError>,
            #[cfg(feature = "sharding")]
            texts::<quorate::sharding::Obstacle>,
            #[cfg(feature = "sharding")]
            texts::<quorate::sharding::Shortfall>,
            #[cfg(feature = "sharding")]
            texts::<quorate::internal::sharding::Objection>,
            #[cfg(feature = "raft")]
            invalid_config,
            #[cfg(feature = "saga")]
            texts::<quorate::saga::workflow::Refusal>,
            #[cfg(feature = "sharding")]
            texts::<quorate::internal::sharding::Hindrance>,
        ],
    )
}

/// Decodes the bytes as the fields of each variant. A user must be able to tell the variants apart by their texts.
#[allow(dead_code, reason = "a build may have no family with such errors")]
fn texts<E: DeserializeOwned + Display + Debug>(fields: &[u8]) -> Outcome {
    const VARIANTS_MAX: u8 = 40;
    let mut seen = Vec::<(E, String)>::new();
    for variant in 0..VARIANTS_MAX {
        let Ok(error) = postcard::from_bytes::<E>(&[&[variant], fields].concat()) else { continue };
        let text = error.to_string();
        if text.is_empty() {
            return Err(format!("{error:?} has no text"));
        }
        let is_twin =
            |(other, known): &&(E, String)| *known == text && discriminant(other) != discriminant(&error);
        if let Some((other, _)) = seen.iter().find(is_twin) {
            return Err(format!("{error:?} and {other:?} have the same text: {text}"));
        }
        seen.push((error, text));
    }
    Ok(seen.len() as u64)
}

/// An invalid configuration is refused with a text that begins with the name of one of its fields.
#[cfg(feature = "raft")]
fn invalid_config(bytes: &[u8]) -> Outcome {
    let Ok(config) = postcard::from_bytes::<quorate::raft::Config>(bytes) else { return Ok(0) };
    let Err(error) = config.validate(quorate::id::NodeId(0)) else { return Ok(1) };
    let text = error.to_string();
    let field = text.split(' ').next().unwrap_or_default();
    if format!("{config:?}").contains(&format!(" {field}: ")) {
        Ok(1)
    } else {
        Err(format!("no field is named in: {text}"))
    }
}
