//! Items that only the driver of `quorate` uses. They are not part of the public API, and may change in any
//! release.
//!
//! `quorate` does not export this module, and requires exactly this version of the core. When the driver
//! needs a private method, this module has a free function that forwards to it. We do not make such methods
//! `pub` and `#[doc(hidden)]`, because users could then call them, and they would shadow methods of the same
//! name in the users' own traits.
#![allow(missing_docs, clippy::must_use_candidate, reason = "the functions only forward to private ones")]

#[cfg(feature = "coordination")]
pub mod coordination;
pub mod hidden;
pub mod node;
#[cfg(all(feature = "raft", feature = "wire"))]
pub mod replicated;

pub use crate::__require as require;
#[cfg(all(feature = "std", feature = "testing"))]
pub use crate::ambient::replace_ambient;
pub use crate::durable::rereads::{ReadAttempts, ReadFailure};
pub use crate::machine::inner::InnerContext;
#[cfg(feature = "serde")]
pub use crate::serial::bytes;

pub mod versions {
    pub use crate::versions::*;
}

#[inline]
pub fn nanos(duration: core::time::Duration) -> u64 {
    crate::time::nanos(duration)
}

#[cfg(all(feature = "raft", feature = "wire"))]
pub mod on_raft {
    pub use crate::on_raft::adapter::forwarding::{
        Attempt, Deduplicator, Expiry, Forwarder, PendingRequest, Target,
    };
    pub use crate::on_raft::adapter::health::PULSE;
    pub use crate::on_raft::adapter::stored::stored_image;
}

#[cfg(all(feature = "saga", feature = "raft", feature = "wire"))]
pub mod gateway {
    pub use crate::saga_on_raft::adapter::*;
    pub use crate::saga_on_raft::founding::{RecoveredSagas, recover_sagas};
}

#[cfg(feature = "std")]
pub mod wire {
    use alloc::vec::Vec;

    use crate::wire::DecodeError;
    use crate::wire::frame::{Address, Frame};

    #[inline]
    pub fn checksum(parts: &[&[u8]]) -> u32 {
        crate::wire::checksum(parts)
    }

    #[inline]
    pub fn without_checksum<'a>(bytes: &'a [u8], place: &[u8]) -> Result<&'a [u8], DecodeError> {
        crate::wire::without_checksum(bytes, place)
    }

    /// Decodes the bytes that [`without_checksum`] returns. The two calls together equal
    /// `decode_from_storage`.
    #[inline]
    pub fn decode_in_any_order<T: serde::Serialize + serde::de::DeserializeOwned>(
        bytes: &[u8],
    ) -> Result<T, DecodeError> {
        crate::wire::decode_in_any_order(bytes)
    }

    #[inline]
    #[must_use]
    pub fn len_without_checksum(encoded: &[u8]) -> usize {
        crate::wire::checked::len_without_checksum(encoded)
    }

    /// Encodes a saga's value with `Encoding::Adaptive`. CBOR is used if it is at most `slack_bytes` longer
    /// than postcard.
    #[cfg(feature = "cbor")]
    #[allow(clippy::missing_errors_doc, reason = "as for `Encoding::encode`")]
    pub fn encode_adaptive<T: serde::Serialize + serde::de::DeserializeOwned>(
        value: &T,
        slack_bytes: usize,
    ) -> Result<Vec<u8>, crate::wire::EncodeError> {
        crate::wire::adaptive::encode(value, slack_bytes)
    }

    pub fn name_announcement(address: Address, name: &str) -> Vec<u8> {
        crate::wire::frame::name_announcement(address, name.as_bytes())
    }

    #[inline]
    pub fn announced_name<'a>(frame: &Frame<'a>) -> Option<&'a str> {
        frame.name()
    }
}

#[cfg(feature = "saga")]
pub mod saga {
    use crate::durable::{Image, RecoverError};
    use crate::id::ClusterId;
    use crate::saga::workflow::{Cell, Config, Engine, Entry, Member};

    pub use crate::saga::workflow::adapter::{AfterCall, Beginning, CallTable};
    pub use crate::saga::workflow::archive::ArchivePressure;
    pub use crate::saga::workflow::failures::{NOT_YET, shortened};
    pub use crate::saga::workflow::lanes::LaneId;

    pub const fn archive_pressure(engine: &Engine) -> ArchivePressure {
        engine.archive_pressure()
    }

    pub fn hold_all(
        old: Member,
        image: &mut Image<Cell, Entry>,
        cluster: ClusterId,
    ) -> Result<usize, RecoverError> {
        Engine::hold_all(old, image, cluster)
    }

    pub fn retrying_sagas(engine: &Engine) -> impl Iterator<Item = (LaneId, usize)> {
        engine.retrying_sagas()
    }

    pub const fn sagas_per_block(config: &mut Config) -> &mut usize {
        &mut config.sagas_per_block
    }

    pub fn use_replicated_defaults(config: &mut Config) {
        config.use_replicated_defaults();
    }

    #[cfg(feature = "cbor")]
    pub const fn set_adaptive_values(config: &mut Config) {
        config.has_adaptive_values = true;
    }
}

#[cfg(all(feature = "commit", feature = "wire"))]
pub mod commit {
    pub use crate::commit::adapter::*;
}

#[cfg(feature = "commit")]
pub mod commit_participant {
    use crate::commit::{Participant, TxId};

    pub fn has_announcement<W: crate::Payload>(participant: &Participant<W>, tx: TxId) -> bool {
        participant.has_announcement(tx)
    }
}

#[cfg(all(feature = "commit", feature = "raft", feature = "wire"))]
pub mod commit_on_raft {
    pub use crate::commit_on_raft::adapter::*;
}

#[cfg(feature = "raft")]
pub mod raft {
    #[cfg(feature = "std")]
    pub fn is_quiet_leader<C: crate::Payload>(raft: &crate::raft::Raft<C>) -> bool {
        raft.is_quiet_leader()
    }

    pub fn message_bytes(config: &crate::raft::Config) -> usize {
        config.message_bytes()
    }
}

#[cfg(all(feature = "crdt", feature = "std"))]
pub mod crdt {
    use alloc::vec::Vec;

    use crate::crdt::sync::{AntiEntropy, Cell, Changes, Config};
    use crate::crdt::{Crdt, DotStore, Keys};
    use crate::durable::{Identity, Record};

    pub fn first_records<S: DotStore>(owner: Identity, state: &Crdt<S>) -> [Record<Cell<S>, Changes<S>>; 2] {
        AntiEntropy::first_records(owner, state)
    }

    pub const fn max_unwritten(config: &Config) -> usize {
        config.max_unwritten
    }

    pub fn changed_keys<S: DotStore, P: Keys>(
        changes: &Changes<S>,
        state: &Crdt<S>,
        part: fn(&S) -> &P,
    ) -> Option<Vec<P::Key>> {
        changes.keys(state, part)
    }
}

#[cfg(feature = "sharding")]
pub mod sharding {
    pub use crate::replicated::backup::loading::{Loaded, Loader};
    pub use crate::sharding::adapter::*;
    pub use crate::sharding::arrival::{Conversion, imported_bytes, needs_conversion};
    pub use crate::sharding::gate::{Affiliation, Gate, Standing};
    pub use crate::sharding::keyed::colocated;

    pub const fn report_interval(timing: &Timing) -> core::time::Duration {
        timing.report_interval
    }
}

#[cfg(feature = "routing")]
pub mod routing {
    pub use crate::routing::balancer::evidence::{has_untried, is_isolated_failure, outcome_of_timeout};
    pub use crate::routing::tried::{BalancerId, TriedEndpoints};
}

#[cfg(feature = "events")]
pub mod events {
    pub use crate::events::adapter::*;
}

#[cfg(all(feature = "resilience", feature = "std"))]
pub mod resilience {
    use core::time::Duration;

    use crate::resilience::retry::{Call, Class};
    use crate::time::Time;

    pub const fn forbid_retries(call: &mut Call) {
        call.forbid_retries();
    }

    pub const fn set_alternative(call: &mut Call, has_alternative: bool) {
        call.set_alternative(has_alternative);
    }

    pub const fn count_refusal(call: &mut Call, class: Class, is_outage: bool) {
        call.count_refusal(class, is_outage);
    }

    pub fn report_outage(call: &mut Call, pause: Duration, now: Time, choose: impl FnOnce(u32) -> u32) {
        call.report_outage(pause, now, choose);
    }
}
