//! The protocols of kv and etcd, each with as little work as possible: the generator shares the cores with the servers.

use std::io::Write;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Result;

pub trait Client: Sized + 'static {
    /// A round trip that the server answers without its cluster.
    async fn ping(&mut self) -> Result<()>;
    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()>;
    /// A linearizable read, which must return `value`.
    async fn get(&mut self, key: &str, value: &Bytes) -> Result<()>;
}

pub async fn connect(address: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub struct Redis {
    stream: BufReader<TcpStream>,
    buffer: Vec<u8>,
}

impl Client for Redis {
    async fn ping(&mut self) -> Result<()> {
        self.call(&[b"PING"], &[b"+PONG"]).await
    }

    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
        self.call(&[b"SET", key.as_bytes(), value], &[b"+OK"]).await
    }

    async fn get(&mut self, key: &str, value: &Bytes) -> Result<()> {
        self.call(&[b"GET", key.as_bytes()], &[format!("${}", value.len()).as_bytes(), value]).await
    }
}

impl Redis {
    /// Returns once the server has replied on this connection.
    pub async fn open(stream: TcpStream) -> Result<Self> {
        let mut client = Self { stream: BufReader::new(stream), buffer: Vec::new() };
        client.ping().await?;
        Ok(client)
    }

    async fn call(&mut self, words: &[&[u8]], expected_lines: &[&[u8]]) -> Result<()> {
        self.buffer.clear();
        write!(self.buffer, "*{}\r\n", words.len())?;
        for word in words {
            write!(self.buffer, "${}\r\n", word.len())?;
            self.buffer.extend(*word);
            self.buffer.extend(b"\r\n");
        }
        self.stream.write_all(&self.buffer).await?;
        for line in expected_lines {
            self.buffer.clear();
            self.stream.read_until(b'\n', &mut self.buffer).await?;
            if self.buffer.trim_ascii_end() != *line {
                return Err(format!("unexpected reply: {}", self.buffer.escape_ascii()).into());
            }
        }
        Ok(())
    }
}

pub struct Etcd(h2::client::SendRequest<Bytes>);

impl Client for Etcd {
    async fn ping(&mut self) -> Result<()> {
        Err("etcd closes a connection that sends many pings".into())
    }

    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
        self.call("http://etcd/etcdserverpb.KV/Put", &[key.as_bytes(), value]).await.map(drop)
    }

    async fn get(&mut self, key: &str, value: &Bytes) -> Result<()> {
        let reply = self.call("http://etcd/etcdserverpb.KV/Range", &[key.as_bytes()]).await?;
        let has_value = reply.windows(value.len()).rev().any(|found| found == value);
        if has_value { Ok(()) } else { Err(format!("unexpected reply: {}", reply.escape_ascii()).into()) }
    }
}

impl Etcd {
    /// Returns once the server has replied on this connection.
    pub async fn open(stream: TcpStream) -> Result<Self> {
        // The default windows of 64 KiB would limit a connection with many requests.
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(1 << 20).initial_connection_window_size(64 << 20);
        let (requests, mut connection) = builder.handshake(stream).await?;
        let mut pings = connection.ping_pong().ok_or("the connection has no pings")?;
        tokio::task::spawn_local(connection);
        pings.ping(h2::Ping::opaque()).await?;
        Ok(Self(requests))
    }

    /// A unary gRPC call, whose message has these fields, numbered from 1.
    async fn call(&mut self, method: &'static str, fields: &[&[u8]]) -> Result<Vec<u8>> {
        // A flag for compression and the length precede the message.
        let mut message = vec![0; 5];
        for (field, tag) in fields.iter().zip(1..) {
            encode_key(tag, WireType::LengthDelimited, &mut message);
            encode_varint(field.len() as u64, &mut message);
            message.extend(*field);
        }
        let length = u32::try_from(message.len() - 5)?;
        message[1..5].copy_from_slice(&length.to_be_bytes());
        let request =
            http::Request::post(method).header("content-type", "application/grpc").header("te", "trailers");
        std::future::poll_fn(|cx| self.0.poll_ready(cx)).await?;
        let (response, mut stream) = self.0.send_request(request.body(())?, false)?;
        stream.send_data(message.into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        let mut reply = Vec::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            reply.extend_from_slice(&data);
        }
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        let is_ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
        if is_ok { Ok(reply) } else { Err(format!("{method} failed: {trailers:?}").into()) }
    }
}
