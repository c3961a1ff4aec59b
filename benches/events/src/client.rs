//! As much of the protocol of NATS as one request at a time needs. The same client drives both systems.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Outcome;

const ID_HEADER: &str = "NATS/1.0\r\nNats-Msg-Id: ";

pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    inbox: String,
}

impl Client {
    pub(crate) fn new(stream: TcpStream) -> Outcome<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { inbox: format!("inbox.{}", stream.local_addr()?.port()), stream: BufReader::new(stream) })
    }

    pub(crate) async fn connect(port: u16) -> Outcome<Self> {
        let mut client = Self::new(TcpStream::connect(("127.0.0.1", port)).await?)?;
        let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
        client
            .stream
            .write_all(format!("CONNECT {options}\r\nSUB {} 1\r\n", client.inbox).as_bytes())
            .await?;
        Ok(client)
    }

    pub(crate) async fn request(&mut self, subject: &str, id: usize, data: &[u8]) -> Outcome<String> {
        let header = format!("{ID_HEADER}{id}\r\n\r\n");
        let line =
            format!("HPUB {subject} {} {} {}\r\n", self.inbox, header.len(), header.len() + data.len());
        self.stream.write_all(&[line.as_bytes(), header.as_bytes(), data, b"\r\n"].concat()).await?;
        Ok(tokio::time::timeout(Duration::from_secs(15), self.receive()).await??.1)
    }

    /// At a server: the subject, the id and the data of the next request.
    pub(crate) async fn next_request(&mut self) -> Outcome<(String, u128, String)> {
        let (subject, body) = self.receive().await?;
        let parts = body.strip_prefix(ID_HEADER).and_then(|rest| rest.split_once("\r\n\r\n"));
        let (id, data) = parts.ok_or("the request has no id")?;
        Ok((subject, id.parse()?, data.into()))
    }

    pub(crate) async fn reply(&mut self, text: &str) -> Outcome {
        Ok(self.stream.write_all(format!("MSG inbox 1 {}\r\n{text}\r\n", text.len()).as_bytes()).await?)
    }

    /// The subject and the body of the next message.
    async fn receive(&mut self) -> Outcome<(String, String)> {
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["MSG" | "HMSG" | "HPUB", subject, .., bytes] => {
                    let mut body = vec![0; bytes.parse::<usize>()? + 2];
                    self.stream.read_exact(&mut body).await?;
                    body.truncate(body.len() - 2);
                    return Ok((subject.into(), String::from_utf8(body)?));
                }
                ["PING"] => self.stream.write_all(b"PONG\r\n").await?,
                [] | ["-ERR", ..] => return Err(format!("the connection has ended: {line}").into()),
                _ => {}
            }
        }
    }
}
