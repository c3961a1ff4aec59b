//! Results in JSON, for tools that do not know the types of the steps.

use core::any::type_name;

use super::{Error, Refusal, Reply, Report, Sagas, Value};

/// A pointer to [`complete`], instantiated with the result type of one step.
pub(super) type Complete = fn(&Sagas, &str, &str, &str) -> Reply<Report>;

impl Sagas {
    /// As [`complete`](Self::complete), with the result as JSON. It is read as the type that `step` has in the definition of `saga`.
    /// The JSON of `()` is `null`.
    pub fn complete_with_json(&self, saga: &Report, step: &str, result: &str) -> Reply<Report> {
        let catalog = &self.0.requests.catalog;
        if catalog.definition_of(saga.state()).is_none() {
            return Reply::failed(Error::Refused(Refusal::UnknownPlan));
        }
        match catalog.step_named(saga.state(), step) {
            Some(defined) => (defined.complete)(self, saga.key(), step, result),
            None => Reply::failed(Error::Refused(Refusal::UnknownStep)),
        }
    }
}

pub(super) fn complete<T: Value>(sagas: &Sagas, key: &str, step: &str, result: &str) -> Reply<Report> {
    match serde_json::from_str::<T>(result) {
        Ok(result) => sagas.complete(key, step, &result),
        Err(cause) => Reply::failed(Error::Json {
            step: step.to_owned(),
            expected: type_name::<T>(),
            problem: cause.to_string(),
        }),
    }
}
