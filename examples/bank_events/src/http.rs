//! The HTTP interface: commands, balances, and a feed of server-sent events.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::TryStreamExt;
use quorate::driver::events::{EventNode, ProjectionError, Projector, Repository};
use quorate::events::aggregate::{AggregateError, decode};
use quorate::events::{EventError, EventPosition, StoredEvent};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::account::{Account, Command};
use crate::view::{Balance, Balances};

/// How long a reader waits for the view.
const VIEW_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) node: EventNode,
    pub(crate) accounts: Repository<Account>,
    pub(crate) projector: Projector,
    pub(crate) balances: Arc<Mutex<Balances>>,
}

type Failure = (StatusCode, String);

pub(crate) fn routes(bank: Bank) -> Router {
    Router::new().route("/accounts/{id}", get(balance).post(command)).route("/feed", get(feed)).with_state(bank)
}

/// After status 503 the outcome is unknown. Repeat the request with the same `Idempotency-Key`, at any node.
async fn command(
    State(bank): State<Bank>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(command): Json<Command>,
) -> Result<Json<Value>, Failure> {
    let result = match headers.get("idempotency-key") {
        Some(key) if key.is_empty() => return Err(failure(StatusCode::BAD_REQUEST, "Idempotency-Key is empty")),
        Some(key) => bank.accounts.execute_once(&id, key, command).await,
        None => bank.accounts.execute(&id, command).await,
    };
    match result {
        Ok(done) => Ok(Json(json!({ "position": done.position.to_string(), "version": done.version.0 }))),
        Err(AggregateError::Rejected(reason)) => Err(failure(StatusCode::CONFLICT, reason)),
        Err(AggregateError::Store(error)) => Err(refused(error)),
        Err(error) => Err(failure(StatusCode::INTERNAL_SERVER_ERROR, error)),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Freshness {
    /// The position of the reader's own write.
    #[serde(default)]
    after: u64,
}

async fn balance(
    State(bank): State<Bank>,
    Path(id): Path<String>,
    Query(Freshness { after }): Query<Freshness>,
) -> Result<Json<Balance>, Failure> {
    match tokio::time::timeout(VIEW_TIMEOUT, bank.projector.wait_for(EventPosition(after))).await {
        Ok(Ok(())) => {}
        Ok(Err(ProjectionError::Log(error))) => return Err(refused(error)),
        Ok(Err(error)) => return Err(failure(StatusCode::SERVICE_UNAVAILABLE, error)),
        Err(_) => return Err(failure(StatusCode::SERVICE_UNAVAILABLE, "the view is behind: try again")),
    }
    let found = tokio::task::block_in_place(|| bank.balances.lock().unwrap_or_else(PoisonError::into_inner).get(&id));
    let found = found.map_err(|error| failure(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    found.map(Json).ok_or_else(|| failure(StatusCode::NOT_FOUND, "the account has no bookings"))
}

/// The id of each event is its position, which is the same at every node.
async fn feed(State(bank): State<Bank>, headers: HeaderMap) -> Result<impl IntoResponse, Failure> {
    let last = headers.get("last-event-id").map_or(Some(0), |id| id.to_str().ok()?.parse().ok());
    let last = last.ok_or_else(|| failure(StatusCode::BAD_REQUEST, "Last-Event-ID is not an id of this feed"))?;
    // Once the stream has begun, a wrong position could no longer get its status.
    bank.node.read_all(EventPosition(last), 0).await.map_err(refused)?;
    let events = bank.node.subscribe(EventPosition(last)).err_into().try_filter_map(async |event| message(&event));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// JSON escapes line breaks, so no note or account can begin a field of its own.
fn message(event: &StoredEvent) -> anyhow::Result<Option<Event>> {
    let Some((account, booked)) = decode::<Account>(event)? else { return Ok(None) };
    let data = json!({ "account": account, "version": event.version.0, "change": booked.change, "note": booked.note });
    Ok(Some(Event::default().id(event.position.to_string()).data(data.to_string())))
}

fn refused(error: EventError) -> Failure {
    let status = match error {
        EventError::PositionLost { .. } => StatusCode::GONE,
        EventError::PositionAhead { .. } | EventError::StreamName { .. } => StatusCode::BAD_REQUEST,
        EventError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    failure(status, error)
}

fn failure(status: StatusCode, reason: impl Display) -> Failure {
    (status, format!("{reason}\n"))
}
