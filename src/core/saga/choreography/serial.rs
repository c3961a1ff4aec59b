//! Serialization of a participant's whole state. Deserialization checks all invariants, so every [`Participant`] is
//! valid.

use alloc::vec::Vec;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::progress::Saga;
use super::{Config, Facts, GlobalSagaId, Journal, Participant, Payload, SagaId, SagaState, Shared};
use crate::id::NodeId;
use crate::saga::attempts::Attempts;
use crate::saga::config::find_unchanged;

/// The serialized fields of a [`Participant`]. The maps become lists, so that duplicates are detected.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Participant")]
struct Fields<D> {
    me: NodeId,
    config: Shared<Config>,
    identified: bool,
    begun: bool,
    low_watermarks: Vec<(NodeId, SagaId)>,
    journal: Journal<GlobalSagaId>,
    sagas: Vec<(GlobalSagaId, SavedSaga<D>)>,
}

/// The serialized form of a `Saga`. It omits the index of the definition, the ids of the peers and our own
/// steps, which are derived from the configuration again on deserialization.
#[derive(Serialize, Deserialize)]
struct SavedSaga<D> {
    state: SagaState<D>,
    attempts: Attempts,
    /// `Peer::known` for each peer, in ascending order of node id.
    known: Vec<Option<Facts>>,
    log_index: u64,
}

impl<D: Payload + Serialize> Serialize for Participant<D> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let kept = |saga: &Saga<D>| SavedSaga {
            state: saga.state.clone(),
            attempts: saga.attempts.clone(),
            known: saga.peers.iter().map(|peer| peer.known).collect(),
            log_index: saga.log_index,
        };
        let fields = Fields {
            me: self.me,
            config: self.config.clone(),
            identified: self.identified,
            begun: self.begun,
            low_watermarks: self
                .low_watermarks
                .iter()
                .map(|(node, low_watermark)| (*node, *low_watermark))
                .collect(),
            journal: self.journal.clone(),
            sagas: self.sagas.iter().map(|(name, saga)| (*name, kept(saga))).collect(),
        };
        fields.serialize(serializer)
    }
}

impl<'de, D: Payload + Deserialize<'de>> Deserialize<'de> for Participant<D> {
    fn deserialize<S: Deserializer<'de>>(deserializer: S) -> Result<Self, S::Error> {
        let Fields { me, config, identified, begun, low_watermarks, journal, sagas } =
            Fields::<D>::deserialize(deserializer)?;
        let mut machine = Self::new(config.member(me)).map_err(S::Error::custom)?;
        let ascending = low_watermarks.is_sorted_by(|a, b| a.0 < b.0) && sagas.is_sorted_by(|a, b| a.0 < b.0);
        if !ascending {
            return Err(S::Error::custom("low watermarks or sagas are not ascending"));
        }
        (machine.identified, machine.begun, machine.low_watermarks) =
            (identified, begun, low_watermarks.into_iter().collect());
        machine.journal = journal;
        for (name, kept) in sagas {
            let saga = machine.restore_saga(name, kept).map_err(S::Error::custom)?;
            machine.sagas.insert(name, saga);
        }
        machine.check().map_err(S::Error::custom)?;
        Ok(machine)
    }
}

impl<D: Payload> Participant<D> {
    /// Rebuilds a `Saga` from its serialized form, and derives the omitted fields from the configuration.
    fn restore_saga(&self, name: GlobalSagaId, kept: SavedSaga<D>) -> Result<Saga<D>, &'static str> {
        let SavedSaga { state, attempts, known, log_index } = kept;
        let wanted = (state.definition, state.version, state.fingerprint);
        let plan = find_unchanged(&self.config.definitions, wanted);
        let mut saga = Saga::new((self.me, name), state, plan, log_index);
        if known.len() != saga.peers.len() {
            return Err("a saga has another number of peers than its definition");
        }
        for (peer, known) in saga.peers.iter_mut().zip(known) {
            peer.known = known;
        }
        saga.attempts = attempts;
        Ok(saga)
    }
}
