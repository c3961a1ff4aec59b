//! The answers of `Retryable` for the errors that no stop of a node causes.

use quorate::coordination::ids::IdError;
use quorate::coordination::jobs::JobError;
use quorate::coordination::keyspace::KeyspaceError;
use quorate::coordination::{CoordinationError, RecipeError};
use quorate::driver::{RequestError, crdt, leaderless, sagas, sharding, transactions};
use quorate::events::EventError;
use quorate::events::aggregate::AggregateError;
use quorate::events::broker::BrokerError;
use quorate::replicated::{Cause, Error};
use quorate::rpc;

use super::fixture::Failure;

const REFUSED: Error = Error::NotApplied(Cause::Stopped);
const UNKNOWN: Error = Error::Unknown(Cause::TimedOut);

#[test]
fn a_transient_refusal_is_always_repeated() {
    let errors: &[&dyn Failure] = &[
        &BrokerError::Request(REFUSED),
        &AggregateError::<()>::Store(REFUSED.into()),
        &IdError::Unavailable(REFUSED),
        &leaderless::Error::NoQuorum,
        &crdt::Error::Busy,
        &sagas::Error::NotLeader { leader: None },
        &transactions::Error::NoLeader,
        &rpc::CallError::NotRun(rpc::Cause::CalleeBusy),
        &RequestError::Full(()),
        #[cfg(feature = "resilience")]
        &quorate::driver::admission::CallError::<Error>::Refused(quorate::resilience::policy::Refusal::Full),
        #[cfg(all(feature = "routing", feature = "tower"))]
        &quorate::driver::routing::BalanceError::NotSent(()),
    ];
    for error in errors {
        assert!(error.may_retry(false), "{error:?}");
    }
}

#[test]
fn a_transient_doubt_needs_an_idempotent_request() {
    let errors: &[&dyn Failure] = &[
        &quorate::driver::service::GroupError::Stopped,
        &BrokerError::Request(UNKNOWN),
        &AggregateError::<()>::Store(UNKNOWN.into()),
        &IdError::Unavailable(UNKNOWN),
        #[cfg(all(feature = "routing", feature = "tower"))]
        &quorate::driver::routing::BalanceError::Failed(()),
        // In the following errors, the refusal concerns only the last of several writes or attempts.
        &RecipeError::Unavailable(REFUSED),
        &JobError::Keyspace(RecipeError::Unavailable(REFUSED)),
        #[cfg(feature = "resilience")]
        &quorate::driver::admission::CallError::Failed(REFUSED),
    ];
    for error in errors {
        assert!(error.may_retry(true) && !error.may_retry(false), "{error:?}");
    }
}

#[test]
fn a_final_refusal_is_never_repeated() {
    let errors: &[&dyn Failure] = &[
        &Error::NotApplied(Cause::NotEncodable),
        &CoordinationError::Refused(KeyspaceError::EmptyKey),
        &EventError::PositionsExhausted,
        &BrokerError::StaleReceipt,
        &AggregateError::Rejected(()),
        &sharding::Error::CrossShard,
        &leaderless::Error::NotCounting(leaderless::Status::Excluded),
        &crdt::Error::Refused(quorate::crdt::Refusal::Overflow),
        &sagas::Error::Refused(sagas::Refusal::PastPivot),
        &transactions::Error::WrittenOff(String::new()),
        &rpc::CallError::NotRun(rpc::Cause::NoHandler),
    ];
    for error in errors {
        assert!(!error.may_have_run() && !error.may_retry(true), "{error:?}");
    }
}

#[test]
fn a_final_doubt_is_never_repeated() {
    let errors: &[&dyn Failure] = &[
        &Error::Unknown(Cause::ResponseNotRetained),
        &BrokerError::ProducerExpired,
        &sharding::Error::AnswerNotSent,
        &sagas::Error::NoResult { step: String::new() },
        &rpc::CallError::MayHaveRun(rpc::Cause::Panicked),
    ];
    for error in errors {
        assert!(error.may_have_run() && !error.may_retry(true), "{error:?}");
    }
}
