//! A gRPC client for tests and benchmarks: one connection, no TLS, no retries.

use std::fmt;
use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::HeaderMap;
use prost::Message;
use tokio::net::TcpStream;

use crate::Call;

/// A flag for compression and the length precede each message.
const PREFIX_BYTES: usize = 5;
const WINDOW_BYTES: u32 = 1 << 24;

/// A gRPC status other than OK. Failures of the connection have the code 14, `Unavailable`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub code: u32,
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}: {}", self.code, self.message)
    }
}

impl std::error::Error for Failure {}

fn broken(error: impl fmt::Display) -> Failure {
    Failure { code: 14, message: error.to_string() }
}

/// A connection. Clones share it.
#[derive(Clone)]
pub struct Client(SendRequest<Bytes>);

impl Client {
    /// Connects to `HOST:PORT`.
    pub async fn connect(address: &str) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await.map_err(broken)?;
        stream.set_nodelay(true).map_err(broken)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (requests, connection) = builder.handshake(stream).await.map_err(broken)?;
        tokio::spawn(connection);
        Ok(Self(requests))
    }

    /// Sends one request, and waits for its response.
    pub async fn call<C: Call>(&self, request: &C) -> Result<C::Response, Failure> {
        C::Response::decode(self.call_bytes(C::PATH, &request.encode_to_vec()).await?).map_err(broken)
    }

    /// As [`call`](Self::call), with any path and any bytes.
    pub async fn call_bytes(&self, path: &str, request: &[u8]) -> Result<Bytes, Failure> {
        self.call_with(path, &[], request).await
    }

    /// As [`call_bytes`](Self::call_bytes), with headers. With `grpc-encoding`, the request must be compressed already.
    pub async fn call_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        request: &[u8],
    ) -> Result<Bytes, Failure> {
        let mut exchange = self.open(path, headers).await?;
        exchange.send(request, true)?;
        let response = exchange.next().await?;
        // The status follows the response.
        exchange.next().await?;
        response.ok_or_else(|| broken("the call has no response"))
    }

    /// Starts a streaming call with these headers.
    pub async fn stream<C: Call>(&self, headers: &[(&str, &str)]) -> Result<Stream<C>, Failure> {
        Ok(Stream(self.open(C::PATH, headers).await?, PhantomData))
    }

    async fn open(&self, path: &str, headers: &[(&str, &str)]) -> Result<Exchange, Failure> {
        let mut request = http::Request::post(format!("http://localhost{path}"));
        for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")].iter().chain(headers)
        {
            request = request.header(*name, *value);
        }
        let mut ready = self.0.clone().ready().await.map_err(broken)?;
        let (head, requests) =
            ready.send_request(request.body(()).map_err(broken)?, false).map_err(broken)?;
        let is_compressed = headers.iter().any(|(name, _)| *name == "grpc-encoding");
        Ok(Exchange { requests, is_compressed, head, body: None, buffer: BytesMut::new() })
    }
}

/// A streaming call. Dropping it cancels the call.
pub struct Stream<C>(Exchange, PhantomData<C>);

impl<C: Call> Stream<C> {
    /// Sends a request.
    pub fn send(&mut self, request: &C) -> Result<(), Failure> {
        self.0.send(&request.encode_to_vec(), false)
    }

    /// Sends the last request.
    pub fn finish(&mut self, request: &C) -> Result<(), Failure> {
        self.0.send(&request.encode_to_vec(), true)
    }

    /// The next response. The end of the call is a failure.
    pub async fn next(&mut self) -> Result<C::Response, Failure> {
        C::Response::decode(self.0.next().await?.ok_or_else(|| broken("the call has ended"))?).map_err(broken)
    }
}

struct Exchange {
    requests: SendStream<Bytes>,
    is_compressed: bool,
    head: ResponseFuture,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

impl Exchange {
    fn send(&mut self, message: &[u8], is_last: bool) -> Result<(), Failure> {
        let mut frame = Vec::with_capacity(PREFIX_BYTES + message.len());
        frame.put_u8(self.is_compressed.into());
        frame.put_u32(message.len().try_into().map_err(broken)?);
        frame.extend(message);
        self.requests.send_data(frame.into(), is_last).map_err(broken)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let body = match &mut self.body {
            Some(body) => body,
            absent => {
                let (head, body) = (&mut self.head).await.map_err(broken)?.into_parts();
                status(&head.headers)?;
                absent.insert(body)
            }
        };
        loop {
            if let Some(length) = self.buffer.get(1..PREFIX_BYTES).map(|mut bytes| bytes.get_u32() as usize)
                && self.buffer.len() >= PREFIX_BYTES + length
            {
                self.buffer.advance(PREFIX_BYTES);
                return Ok(Some(self.buffer.split_to(length).freeze()));
            }
            let Some(data) = body.data().await.transpose().map_err(broken)? else {
                return status(&body.trailers().await.map_err(broken)?.unwrap_or_default()).map(|()| None);
            };
            body.flow_control().release_capacity(data.len()).map_err(broken)?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

fn status(headers: &HeaderMap) -> Result<(), Failure> {
    let bytes = |name| headers.get(name).map_or(&[][..], |value| value.as_bytes());
    match String::from_utf8_lossy(bytes("grpc-status")).parse() {
        Ok(0) | Err(_) => Ok(()),
        Ok(code) => {
            let message = percent_encoding::percent_decode(bytes("grpc-message")).decode_utf8_lossy();
            Err(Failure { code, message: message.into_owned() })
        }
    }
}
