//! Serialization of an orchestrator's whole state. Deserialization checks all invariants, so every [`Orchestrator`] is
//! valid.

use alloc::vec::Vec;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Payload;
use crate::durable::Journal;
use crate::id::NodeId;
use crate::saga::attempts::Attempts;
use crate::saga::progress::Saga;
use crate::saga::{Config, Epoch, Orchestrator, SagaId, SagaState};
use crate::shared::Shared;

/// The serialized fields of an [`Orchestrator`]. The map of sagas becomes a list, so that duplicates are detected.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Orchestrator")]
struct Fields<D> {
    me: NodeId,
    config: Shared<Config>,
    identified: bool,
    begun: bool,
    epoch: Epoch,
    superseded: Option<Epoch>,
    highest_forgotten: Option<SagaId>,
    journal: Journal<SagaId>,
    sagas: Vec<(SagaId, SavedSaga<D>)>,
}

/// The serialized form of a `Saga`. It omits `definition_index`, which is looked up again on deserialization.
#[derive(Serialize, Deserialize)]
struct SavedSaga<D> {
    state: SagaState<D>,
    attempts: Attempts,
    log_index: u64,
}

impl<D: Payload + Serialize> Serialize for Orchestrator<D> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let kept = |saga: &Saga<D>| SavedSaga {
            state: saga.state.clone(),
            attempts: saga.attempts.clone(),
            log_index: saga.log_index,
        };
        let fields = Fields {
            me: self.me,
            config: self.config.clone(),
            identified: self.identified,
            begun: self.begun,
            epoch: self.epoch,
            superseded: self.superseded,
            highest_forgotten: self.highest_forgotten,
            journal: self.journal.clone(),
            sagas: self.sagas.iter().map(|(id, saga)| (*id, kept(saga))).collect(),
        };
        fields.serialize(serializer)
    }
}

impl<'de, D: Payload + Deserialize<'de>> Deserialize<'de> for Orchestrator<D> {
    fn deserialize<S: Deserializer<'de>>(deserializer: S) -> Result<Self, S::Error> {
        let Fields { me, config, identified, begun, epoch, superseded, highest_forgotten, journal, sagas } =
            Fields::<D>::deserialize(deserializer)?;
        let mut machine = Self::new(config.member(me)).map_err(S::Error::custom)?;
        if epoch.0 == u64::MAX {
            return Err(S::Error::custom("the epoch is at its maximum"));
        }
        if !sagas.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(S::Error::custom("sagas are not ascending by id"));
        }
        (machine.identified, machine.begun, machine.epoch) = (identified, begun, epoch);
        (machine.superseded, machine.highest_forgotten) = (superseded, highest_forgotten);
        machine.journal = journal;
        for (id, SavedSaga { state, attempts, log_index }) in sagas {
            let definition_index = machine.find_definition_index(&state);
            machine.sagas.insert(id, Saga { state, definition_index, attempts, log_index });
        }
        machine.check().map_err(S::Error::custom)?;
        Ok(machine)
    }
}
