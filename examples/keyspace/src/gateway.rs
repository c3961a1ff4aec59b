//! The JSON gateway: the same methods over plain HTTP, with `/version`, `/metrics` and the probes.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use etcd_protocol::{METHODS, Method};
use http_body_util::{Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue, ORIGIN};
use hyper::{Request, Response, StatusCode};
use serde_json::{Value, json};
use tokio_stream::{Stream, StreamExt};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::{Api, Requests};
use crate::errors::{malformed, too_large, unimplemented};
use crate::members::{CLUSTER_VERSION, SERVER_VERSION};
use crate::monitoring::Probe;

pub(crate) async fn serve(api: Arc<Api>, request: Request<Incoming>) -> Response<Body> {
    route(api, request).await.unwrap_or_else(|status| {
        let (code, message) = (status.code() as i32, status.message());
        whole(http_status(status.code()), &json!({ "error": message, "code": code, "message": message }))
    })
}

async fn route(api: Arc<Api>, request: Request<Incoming>) -> Result<Response<Body>, Status> {
    // Otherwise any page in a browser on this machine could change keys on loopback.
    if request.headers().contains_key(ORIGIN) {
        return Err(Status::permission_denied("requests from web pages are refused: omit the header Origin"));
    }
    let path = request.uri().path();
    let query = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    let route = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"));
    let method = route.and_then(|route| METHODS.iter().find(|method| method.routes.contains(&route)));
    match (request.method().as_str(), path, method) {
        ("POST", _, Some(method)) => {
            // Proxies add parameters, which mean nothing. But a client that sends `?lease=1` would lose its lease unnoticed.
            if let Some((name, value)) =
                query.into_iter().find(|(name, _)| (method.request)().has_field(name))
            {
                let value = if name == "password" { "(hidden)" } else { &value };
                return Err(unimplemented(&format!(
                    "POST {path}?{name}={value}: put the fields into the body"
                )));
            }
            call(api, method, request).await
        }
        ("GET" | "HEAD", "/version", _) => Ok(whole(
            StatusCode::OK,
            &json!({ "etcdserver": SERVER_VERSION, "etcdcluster": CLUSTER_VERSION }),
        )),
        ("GET" | "HEAD", "/metrics", _) => {
            let mut response = Response::new(Body::new(api.metrics().await));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4"));
            Ok(response)
        }
        (verb, ..) => {
            let probe = Probe::parse(path, query).filter(|_| matches!(verb, "GET" | "HEAD"));
            let probe = probe.ok_or_else(|| unimplemented(&format!("{verb} {path}")))?;
            Ok(match api.probe(probe).await {
                Ok(()) => whole(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
                Err(reason) => {
                    whole(StatusCode::SERVICE_UNAVAILABLE, &json!({ "health": "false", "reason": reason }))
                }
            })
        }
    }
}

async fn call(
    api: Arc<Api>,
    method: &'static Method,
    request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    let needs_leader = request.headers().get("grpc-metadata-hasleader").is_some_and(|value| value == "true");
    let objects = Objects {
        body: Some(request.into_body()),
        buffer: Vec::new(),
        // Base64 and the names of fields make JSON larger than protobuf.
        max_bytes: 2 * api.request_limit.message_bytes(),
        read: 0,
        may_be_complete: false,
        is_first: true,
    };
    let decoder = Arc::clone(&api);
    let decode = move |json: Result<Value, Status>| {
        decoder.decode(method, &(method.request)().from_json(&json?).map_err(malformed)?)
    };
    let requests: Requests = Box::pin(objects.map(decode));
    let mut responses = api.call(method, needs_leader, requests).await?;
    let encode = move |bytes: Vec<u8>| {
        (method.response)().to_json(&bytes).map_err(|error| Status::internal(error.to_string()))
    };
    if !method.is_streaming() {
        return Ok(whole(StatusCode::OK, &encode(responses.try_next().await?.unwrap_or_default())?));
    }
    let lines = responses.map(move |response| {
        let json = response.and_then(encode).map_or_else(stream_error, |result| json!({ "result": result }));
        Ok::<_, Infallible>(Frame::data(Bytes::from(format!("{json}\n"))))
    });
    Ok(respond(StatusCode::OK, Body::new(StreamBody::new(lines))))
}

fn stream_error(status: Status) -> Value {
    let http = http_status(status.code());
    json!({ "error": {
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason(),
    } })
}

fn whole(status: StatusCode, json: &Value) -> Response<Body> {
    respond(status, Body::new(Full::new(Bytes::from(json.to_string()))))
}

fn respond(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The JSON objects of a request's body, as they arrive. An empty body counts as one empty object.
struct Objects {
    /// `None` after its end.
    body: Option<Incoming>,
    buffer: Vec<u8>,
    max_bytes: usize,
    /// The bytes of `buffer` that are parsed.
    read: usize,
    /// Avoids parsing a large value again for each of its pieces.
    may_be_complete: bool,
    is_first: bool,
}

impl Stream for Objects {
    type Item = Result<Value, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if this.body.is_none() || this.may_be_complete {
                let mut values =
                    serde_json::Deserializer::from_slice(&this.buffer[this.read..]).into_iter::<Value>();
                match values.next() {
                    Some(Ok(value)) => {
                        (this.read, this.is_first) = (this.read + values.byte_offset(), false);
                        return Poll::Ready(Some(Ok(value)));
                    }
                    Some(Err(error)) if !error.is_eof() || this.body.is_none() => {
                        return Poll::Ready(Some(Err(Status::invalid_argument(format!(
                            "the body is not JSON: {error}"
                        )))));
                    }
                    _ => this.may_be_complete = false,
                }
            }
            let Some(body) = &mut this.body else {
                return Poll::Ready(std::mem::take(&mut this.is_first).then(|| Ok(json!({}))));
            };
            this.buffer.drain(..std::mem::take(&mut this.read));
            if this.buffer.len() > this.max_bytes {
                return Poll::Ready(Some(Err(too_large())));
            }
            match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) => {
                    let piece = frame.into_data().unwrap_or_default();
                    this.may_be_complete = piece.contains(&b'}');
                    this.buffer.extend_from_slice(&piece);
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(Status::cancelled(error.to_string())))),
                None => this.body = None,
            }
        }
    }
}
