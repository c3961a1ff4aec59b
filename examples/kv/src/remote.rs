//! A connection of an operator to a node. It passes the same TLS and password as that of every client.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use example_support::tls;
use quorate::driver::Endpoint;
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::args::AccessArgs;
use crate::password::Password;

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of the reply to a client that does not speak TLS.
const TLS_ALERT: u8 = 21;

/// What an operator needs to reach the nodes.
pub(crate) struct Access {
    password: Option<Password>,
    tls: Option<Arc<ClientConfig>>,
}

pub(crate) trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

impl Access {
    pub(crate) fn load(args: &AccessArgs) -> Result<Self, String> {
        let tls = args.client_ca.as_deref().map(tls::trusting).transpose()?;
        Ok(Self { password: Password::load(args.password_file.as_deref())?, tls })
    }

    /// Sends one request over a connection of its own, and returns the reply.
    pub(crate) fn call(&self, at: &Endpoint, words: &[impl AsRef<str>]) -> io::Result<OwnedFrame> {
        call(&mut self.connect(at)?, words)
    }

    pub(crate) fn connect(&self, at: &Endpoint) -> io::Result<Box<dyn Stream>> {
        let connect = |address| TcpStream::connect_timeout(&address, REQUEST_TIMEOUT);
        let nowhere = Err(io::ErrorKind::AddrNotAvailable.into());
        let socket =
            at.to_socket_addrs()?.fold(nowhere, |socket, address| socket.or_else(|_| connect(address)))?;
        socket.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        let mut stream: Box<dyn Stream> = match &self.tls {
            Some(config) => {
                let name = at.host().try_into().map_err(io::Error::other)?;
                let connection = ClientConnection::new(Arc::clone(config), name);
                Box::new(StreamOwned::new(connection.map_err(io::Error::other)?, socket))
            }
            None => Box::new(socket),
        };
        if let Some(password) = &self.password {
            call(&mut stream, &["AUTH", "default", password.reveal()])?;
        }
        Ok(stream)
    }
}

pub(crate) fn call(stream: &mut dyn Stream, words: &[impl AsRef<str>]) -> io::Result<OwnedFrame> {
    let mut request = format!("*{}\r\n", words.len());
    for word in words.iter().map(AsRef::as_ref) {
        request.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let refused = |text: &str| Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    let (mut received, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        let read = stream.read(&mut chunk)?;
        received.extend_from_slice(&chunk[..read]);
        if received.starts_with(&[TLS_ALERT]) {
            return refused("it requires TLS: name its authority with --client-ca");
        }
        match decode(&received).map_err(io::Error::other)? {
            Some((OwnedFrame::Error(error), _)) if error.starts_with("NOAUTH") => {
                return refused("it requires a password: use --password-file or KV_PASSWORD");
            }
            Some((OwnedFrame::Error(error), _)) if error.starts_with("WRONGPASS") => {
                return refused("the password is wrong: check --password-file or KV_PASSWORD");
            }
            Some((reply, _)) => return Ok(reply),
            None if read == 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            None => {}
        }
    }
}
