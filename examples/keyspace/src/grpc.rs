//! gRPC on tonic. Every method is a stream of bytes in both directions, so tonic's code exists once.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use etcd_protocol::{METHODS, Method};
use hyper::body::Incoming;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, StreamingService};
use tonic::{Response, Status, Streaming};

use crate::api::{Api, Responses};
use crate::errors::unimplemented;

pub(crate) async fn serve(api: Arc<Api>, request: hyper::Request<Incoming>) -> hyper::Response<Body> {
    let Some(method) = METHODS.iter().find(|method| method.path == request.uri().path()) else {
        return unimplemented(request.uri().path()).into_http();
    };
    // Responses are not compressed: many clients accept gzip without having asked for its cost.
    Grpc::new(Raw)
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(api.request_limit.message_bytes())
        .streaming(Call(api, method), request)
        .await
}

struct Call(Arc<Api>, &'static Method);

impl StreamingService<Bytes> for Call {
    type Response = Vec<u8>;
    type ResponseStream = Responses;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Responses>, Status>> + Send>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let (api, method) = (Arc::clone(&self.0), self.1);
        let needs_leader = request.metadata().get("hasleader").is_some_and(|value| value == "true");
        let decoder = Arc::clone(&api);
        let requests = Box::pin(request.into_inner().map(move |bytes| decoder.decode(method, &bytes?)));
        Box::pin(async move { api.call(method, needs_leader, requests).await.map(Response::new) })
    }
}

/// The codec that leaves messages as bytes.
struct Raw;

impl Raw {
    /// Most messages are small, and each call allocates two buffers.
    fn buffers() -> BufferSettings {
        BufferSettings::new(512, 32 << 10)
    }
}

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}
