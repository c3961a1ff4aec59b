//! The node's side of the command `sagas`: it carries out the requests that arrive on the operator's socket.
#![allow(unreachable_pub, reason = "the associated types of a public trait name these types")]

use std::collections::BTreeMap;

use quorate::driver::NodeError;
use quorate::driver::sagas::{self, Filter, Refusal, Report, Resolution, Sagas, Status, StepReport};
use quorate::driver::service::{Event, Health, Member};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, StoreId};
use quorate::replicated;
use quorate::saga::{Action, SagaId, StepId};
use serde::{Deserialize, Serialize};

use crate::{Error, Operated};

/// The most sagas in one answer. An answer is also cut off once it reaches `PAGE_BYTES`, because a message on
/// the socket is limited to 1 MiB.
const PAGE_SAGAS: usize = 128;
const PAGE_BYTES: usize = 256 << 10;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// A request that the command `sagas` sends to the node.
#[derive(Debug, Serialize, Deserialize)]
pub enum SagaRequest {
    List { filter: Filter, after: u64 },
    Show { key: String },
    Retry { key: String, step: Option<String> },
    Cancel { key: String },
    GiveUp { key: String, step: String },
    Complete { key: String, step: String, result: String },
    Resolve { key: String, step: String, resolution: Resolution },
    CancelHeld { key: String },
    Release { key: String },
    LiftHold,
}

/// A saga in the form that `--json` prints, without its input and results. Scripts depend on it, so fields
/// may be added but never removed or renamed.
#[derive(Debug, Serialize, Deserialize)]
pub struct SagaView {
    pub(super) id: u64,
    key: String,
    /// The key of the saga that has started this one as its child.
    #[serde(default)]
    parent: Option<String>,
    name: String,
    version: quorate::saga::Version,
    status: Status,
    /// When the saga started, in seconds since the Unix epoch, like `ended_at`.
    started_at: u64,
    ended_at: Option<u64>,
    pub(super) steps: Vec<StepReport>,
    effects: Vec<String>,
    /// For each stuck step, by name, the idempotency key of the stuck call. An operator can look that up in
    /// the system that was called.
    #[serde(default)]
    pub(super) stuck_calls: BTreeMap<String, String>,
    /// For each step, by name, the idempotency keys that its call and its compensation pass to other systems.
    #[serde(default)]
    call_keys: BTreeMap<String, CallKeys>,
    /// A one-line description for the text output.
    pub(super) summary: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct CallKeys {
    step: String,
    compensation: String,
}

impl SagaView {
    pub(super) fn new(report: &Report) -> Self {
        let state = report.state();
        let with_key = |step: &str| Some((step.to_owned(), report.call_key(step)?));
        let call_keys = (0..=u8::MAX).map(StepId).zip(&state.outline.steps).map(|(id, name)| {
            let keys = CallKeys {
                step: state.call_key(id, Action::Do),
                compensation: state.call_key(id, Action::Undo),
            };
            (name.to_string(), keys)
        });
        Self {
            id: report.id().0,
            key: report.key().to_owned(),
            parent: report.parent_key().map(str::to_owned),
            name: state.outline.name.to_string(),
            version: state.progress.version,
            status: report.status(),
            started_at: state.started_at.0 / NANOS_PER_SECOND,
            ended_at: state.ended_at.map(|time| time.0 / NANOS_PER_SECOND),
            steps: report.steps(),
            effects: report.effects().into_iter().map(str::to_owned).collect(),
            stuck_calls: report.stuck().into_iter().filter_map(with_key).collect(),
            call_keys: call_keys.collect(),
            summary: report.to_string(),
        }
    }
}

impl Operated for Sagas {
    type Request = SagaRequest;
    type Answer = Vec<SagaView>;

    const LOG_NAME: &'static str = "saga node";

    fn health(&self) -> Health {
        self.cluster().health()
    }

    fn warnings(&self) -> Vec<String> {
        let is_held = self.statistics().holds_starts == Some(true);
        is_held.then(|| crate::server::HOLD.to_owned()).into_iter().collect()
    }

    fn prometheus(&self) -> String {
        self.to_prometheus()
    }

    fn members(&self) -> Vec<Member> {
        self.cluster().members()
    }

    fn joining_store(&self) -> Option<StoreId> {
        self.cluster().joining_store()
    }

    fn change_members(&self, changes: Vec<MemberChange>) -> Result<(), replicated::Error> {
        self.cluster().change_members(changes).wait()
    }

    fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        self.cluster().transfer_leadership(to).wait().map_err(|error| Error::Refused(error.to_string()))
    }

    fn answer(&self, request: SagaRequest) -> Result<Vec<SagaView>, Error> {
        let reports = carry_out(self, request).map_err(|error| Error::Refused(error.to_string()))?;
        let mut bytes = 0;
        let page = reports.iter().map(SagaView::new).take_while(|view| {
            let has_room = bytes < PAGE_BYTES;
            bytes += serde_json::to_vec(view).map_or(0, |json| json.len());
            has_room
        });
        Ok(page.collect())
    }

    /// Skips the events that only sagas report.
    fn next_event(&self) -> Option<Event> {
        std::iter::from_fn(|| self.cluster().next_event()).find_map(|event| event.to_service_event())
    }

    fn next_log_line(&self) -> Option<String> {
        self.cluster().next_event().map(|event| describe(&event))
    }

    fn join(&self) -> Result<(), NodeError> {
        self.join()
    }
}

fn describe(event: &sagas::Event) -> String {
    if let Some(event) = event.to_service_event() {
        return crate::server::describe(&event);
    }
    match event {
        sagas::Event::StepFailed { description, .. } => format!("a step has failed: {description}"),
        sagas::Event::ArchiveNearlyFull { bytes, max_bytes, .. } => format!(
            "will soon reject new sagas: the archive has {bytes} of {max_bytes} bytes. Raise max_archive_bytes, or shorten \
             the retention"
        ),
        sagas::Event::ArchiveFull { bytes, max_bytes, .. } => format!(
            "rejects new sagas: the archive has {bytes} of {max_bytes} bytes. Raise max_archive_bytes, or shorten the retention"
        ),
        sagas::Event::YieldDeferred { description, .. } => description.clone(),
        sagas::Event::SagasHeld => crate::server::HOLD.to_owned(),
        other => format!("{other:?}"),
    }
}

fn carry_out(sagas: &Sagas, request: SagaRequest) -> Result<Vec<Report>, sagas::Error> {
    let report = match request {
        SagaRequest::List { filter, after } => {
            return sagas.list(filter, Some(SagaId(after)), PAGE_SAGAS).wait();
        }
        SagaRequest::Show { key } => sagas.get(&key).wait(),
        SagaRequest::Retry { key, step: Some(step) } => sagas.resolve(&key, &step, Resolution::Retry).wait(),
        SagaRequest::Retry { key, step: None } => retry_all(sagas, &key),
        SagaRequest::Cancel { key } => sagas.cancel(&key).wait(),
        SagaRequest::GiveUp { key, step } => sagas.give_up(&key, &step).wait(),
        SagaRequest::Complete { key, step, result } => {
            sagas.complete_with_json(&sagas.get(&key).wait()?, &step, &result).wait()
        }
        SagaRequest::Resolve { key, step, resolution } => sagas.resolve(&key, &step, resolution).wait(),
        SagaRequest::CancelHeld { key } => sagas.cancel_held(&key).wait(),
        SagaRequest::Release { key } => sagas.release(&key).wait(),
        SagaRequest::LiftHold => return sagas.lift_hold().wait().map(|()| Vec::new()),
    };
    Ok(vec![report?])
}

fn retry_all(sagas: &Sagas, key: &str) -> Result<Report, sagas::Error> {
    let report = sagas.get(key).wait()?;
    let mut steps = report.stuck();
    // A paused saga may have no stuck step. Retrying any one of its steps resumes it, so take the first.
    // A held saga rejects the retry, with an error that says why.
    if steps.is_empty() && matches!(report.status(), Status::Paused | Status::Held) {
        steps.extend(report.state().outline.steps.first().map(|name| &**name));
    }
    let mut latest = None;
    for step in steps {
        latest = Some(sagas.resolve(key, step, Resolution::Retry).wait()?);
    }
    latest.ok_or(sagas::Error::Refused(Refusal::NotStuck))
}
