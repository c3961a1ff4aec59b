//! The ids of requests about sagas. An id encodes what the request is about, so that its reply can be matched.

use quorate::id::RequestId;
use quorate::saga::SagaId;

/// The kind of a request. Encoded in the request id, so that the reply can be matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Begin,
    Cancel,
    Resolve,
    Forget,
}

/// The id of a request: encodes its saga and its kind. `serial` tells apart requests that have both in
/// common.
pub(crate) const fn request_id(serial: u64, saga: SagaId, about: RequestKind) -> RequestId {
    RequestId((serial << 24) | ((saga.0 & 0xf_ffff) << 4) | about as u64)
}

/// Decodes the saga and the kind from a request id.
pub(crate) const fn parse_request_id(id: RequestId) -> (SagaId, Option<RequestKind>) {
    let about = match id.0 & 0xf {
        0 => Some(RequestKind::Begin),
        1 => Some(RequestKind::Cancel),
        2 => Some(RequestKind::Resolve),
        3 => Some(RequestKind::Forget),
        _ => None,
    };
    (SagaId((id.0 >> 4) & 0xf_ffff), about)
}
