//! Bodies that stream within limits, and the responses of the gateway itself.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::{Either, Full};
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use quorate::driver::admission::http::retry_after;
use tokio::time::{Instant, Sleep, sleep};

use crate::config::Requests;
use crate::pool::Lease;
use crate::relay::Relay;

/// A body in memory, one that the cache records while it streams, or one that only streams.
pub(crate) type Payload = Either<Either<Full<Bytes>, Relay>, Stream>;

pub(crate) fn whole(bytes: impl Into<Bytes>) -> Payload {
    Either::Left(Either::Left(Full::new(bytes.into())))
}

/// Why the gateway answers a request itself.
#[derive(Clone, Debug)]
pub(crate) struct Reject {
    pub status: StatusCode,
    reason: &'static str,
    header: Option<Arc<(HeaderName, HeaderValue)>>,
}

pub(crate) const TOO_LARGE: Reject =
    Reject::new(StatusCode::PAYLOAD_TOO_LARGE, "the body exceeds the gateway's max_body_bytes");

impl Reject {
    pub(crate) const fn new(status: StatusCode, reason: &'static str) -> Self {
        Self { status, reason, header: None }
    }

    pub(crate) const fn malformed(reason: &'static str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    pub(crate) fn with(self, name: HeaderName, value: HeaderValue) -> Self {
        Self { header: Some(Arc::new((name, value))), ..self }
    }

    pub(crate) fn retry_after(self, wait: Duration) -> Self {
        self.with(RETRY_AFTER, retry_after(wait))
    }

    pub(crate) fn response(self) -> Response<Payload> {
        let mut response = Response::new(whole(format!("{self}\n")));
        *response.status_mut() = self.status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        response.headers_mut().extend(self.header.map(Arc::unwrap_or_clone));
        response
    }
}

impl std::fmt::Display for Reject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.reason)
    }
}

impl std::error::Error for Reject {}

/// The progress of the body of a request.
#[derive(Default)]
pub(crate) struct Upload {
    pub awaits_client: AtomicBool,
    /// When its last byte was passed on.
    pub ended: OnceLock<Instant>,
}

/// A body that fails if it is too large or too slow. Trailers are dropped: they could carry identity headers.
pub(crate) struct Stream {
    body: Incoming,
    bytes_left: u64,
    timeout: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    /// Only for a request.
    pub upload: Option<Arc<Upload>>,
    /// For a response: its connection, which is in use until the body is dropped.
    lease: Option<Lease>,
}

impl Stream {
    /// The timeout covers the whole body, so a client gains nothing by sending a byte now and then.
    pub(crate) fn request(body: Incoming, limits: &Requests) -> Self {
        let (bytes_left, timeout) = (limits.max_body_bytes.0, limits.body_timeout.0);
        Self { body, bytes_left, timeout, timer: None, upload: Some(Arc::default()), lease: None }
    }

    /// The timeout covers each pause, so a response may be endless.
    pub(crate) fn response(body: Incoming, timeout: Duration, lease: Lease) -> Self {
        Self { body, bytes_left: u64::MAX, timeout, timer: None, upload: None, lease: Some(lease) }
    }
}

impl Body for Stream {
    type Data = Bytes;
    type Error = Reject;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Reject>>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        this.upload.as_ref().inspect(|upload| upload.awaits_client.store(polled.is_pending(), Relaxed));
        let Poll::Ready(frame) = polled else {
            ready!(this.timer.get_or_insert_with(|| Box::pin(sleep(this.timeout))).as_mut().poll(cx));
            return Poll::Ready(Some(Err(Reject::new(StatusCode::REQUEST_TIMEOUT, "the body is too slow"))));
        };
        if this.lease.is_some() {
            this.timer = None;
        }
        let frame = match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) if data.len() as u64 > this.bytes_left => Some(Err(TOO_LARGE)),
            Some(Ok(Ok(data))) => {
                this.bytes_left -= data.len() as u64;
                Some(Ok(Frame::data(data)))
            }
            Some(Err(_)) => Some(Err(Reject::malformed("the body is incomplete or malformed"))),
            Some(Ok(Err(_))) | None => None,
        };
        // hyper does not poll a body of known length after its last byte.
        if let Some(upload) = &this.upload
            && (frame.is_none() || this.body.is_end_stream())
        {
            upload.ended.get_or_init(Instant::now);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
