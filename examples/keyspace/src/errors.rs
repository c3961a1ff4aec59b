//! etcd's errors. Its clients recognise them by their text, so no text here may change.

use etcd_protocol::Malformed;
use quorate::coordination::keyspace::KeyspaceError;
use quorate::driver::coordination::CoordinationError;
use quorate::replicated::{self, Cause};
use tonic::{Code, Status};

const NO_SPACE: &str = "mvcc: database space exceeded";

fn etcd(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

pub(crate) fn no_leader() -> Status {
    etcd(Code::Unavailable, "no leader")
}

/// After this error, a client with a password continues without it.
pub(crate) fn no_authentication() -> Status {
    etcd(Code::FailedPrecondition, "authentication is not enabled")
}

pub(crate) fn too_large() -> Status {
    etcd(Code::InvalidArgument, "request is too large")
}

pub(crate) fn compacted() -> Status {
    etcd(Code::OutOfRange, "mvcc: required revision has been compacted")
}

pub(crate) fn unimplemented(what: &str) -> Status {
    Status::unimplemented(format!("this server does not implement {what}"))
}

pub(crate) fn malformed(error: Malformed) -> Status {
    match error {
        Malformed::Unknown(text) => Status::unimplemented(text),
        Malformed::Invalid(text) => Status::invalid_argument(text),
    }
}

/// The keyspace has returned the outcome of another kind of request.
pub(crate) fn mismatch() -> Status {
    Status::internal("the outcome does not match the request")
}

pub(crate) fn failed(error: CoordinationError) -> Status {
    match error {
        CoordinationError::Refused(refusal) => refused(refusal),
        CoordinationError::Unavailable(error) => unavailable(error),
        other => Status::unknown(other.to_string()),
    }
}

pub(crate) fn refused(refusal: KeyspaceError) -> Status {
    let invalid = |text| etcd(Code::InvalidArgument, text);
    match refusal {
        KeyspaceError::EmptyKey => invalid("key is not provided"),
        KeyspaceError::ValueProvided => invalid("value is provided"),
        KeyspaceError::LeaseProvided => invalid("lease is provided"),
        KeyspaceError::KeyNotFound => invalid("key not found"),
        KeyspaceError::DuplicateKey { .. } => invalid("duplicate key given in txn request"),
        KeyspaceError::TooManyOps { .. } => invalid("too many operations in txn request"),
        KeyspaceError::Compacted { .. } => compacted(),
        KeyspaceError::FutureRevision { .. } => {
            etcd(Code::OutOfRange, "mvcc: required revision is a future revision")
        }
        KeyspaceError::LeaseNotFound(_) => etcd(Code::NotFound, "requested lease not found"),
        KeyspaceError::LeaseExists(_) => etcd(Code::FailedPrecondition, "lease already exists"),
        KeyspaceError::TtlTooLarge { .. } => etcd(Code::OutOfRange, "too large lease TTL"),
        KeyspaceError::NoSpace { .. } => etcd(Code::ResourceExhausted, NO_SPACE),
        // etcd has no such limit, and no text for it.
        other => Status::failed_precondition(other.to_string()),
    }
}

pub(crate) fn unavailable(error: replicated::Error) -> Status {
    let (replicated::Error::NotApplied(cause) | replicated::Error::Unknown(cause)) = error;
    match (error, cause) {
        (replicated::Error::NotApplied(_), Cause::Full) => etcd(Code::ResourceExhausted, "too many requests"),
        (_, Cause::DiskFull(_)) => etcd(Code::ResourceExhausted, NO_SPACE),
        (_, Cause::Stopped) => etcd(Code::Unavailable, "server stopped"),
        (_, Cause::Replaced) => etcd(Code::Unavailable, "leader changed"),
        // To clients this text means that the outcome is unknown.
        _ if error.is_transient() => etcd(Code::Unavailable, "request timed out"),
        _ => Status::unknown(error.to_string()),
    }
}
