//! Accepts the connections of clients, and welcomes or refuses each.

use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::connection::Connection;
use super::{Port, SPARE_CONNECTIONS};
use crate::driver::network::two_way::FrameReader;
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::socket::Acceptor;
use crate::driver::runtime::{OnDrop, either};
use crate::internal::replicated::client::{
    CLIENT, ENVELOPE_BYTES, PORT, PortRefusal, ToClient, ToNode, VERSION,
};
use crate::wire::frame::Address;

/// The pause after a failed `accept`: most likely the operating system has run out of a resource.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

impl Port {
    pub(super) async fn listen(self: Arc<Self>, acceptor: Acceptor) {
        let _closes_all = OnDrop(|| self.slots.close_all());
        let closed = || self.is_closed.until(|is_closed| is_closed.then_some(()));
        for id in 0..u64::MAX {
            let stopped = async {
                closed().await;
                None
            };
            let accepted = either(stopped, async { Some(acceptor.accept().await) }).await;
            match accepted {
                None => return,
                Some(Ok(duplex)) => self.admit(id, duplex).await,
                Some(Err(_)) => _ = self.tasks.runtime.timeout(ACCEPT_PAUSE, closed()).await,
            }
        }
    }

    async fn admit(self: &Arc<Self>, id: u64, duplex: Duplex) {
        if !self.slots.has_room() {
            self.slots.evict(&self.tasks.runtime).await;
        }
        if !self.slots.has_room() {
            return;
        }
        self.slots.insert(id, &duplex);
        let port = Arc::clone(self);
        let owner = Arc::clone(self);
        let frees_slot = OnDrop(move || owner.slots.remove(id));
        // The task has no role, so a panic in the application's `Deserialize` closes only this connection.
        let _ = self.tasks.spawn("client-in".to_owned(), None, async move {
            let _frees_slot = frees_slot;
            let other = duplex.remote;
            if let Err(error) = port.serve(id, duplex).await {
                event!(debug, "the connection of the client at {other:?} has ended: {error}");
            }
        });
    }

    async fn serve(self: &Arc<Self>, id: u64, duplex: Duplex) -> io::Result<()> {
        let settings = &self.settings;
        let own = Address { cluster: settings.options.identity.cluster, sender: PORT, receiver: CLIENT };
        let max_body = settings.max_request_bytes.saturating_add(ENVELOPE_BYTES);
        let mut reader = FrameReader::new(&self.tasks.runtime, duplex.wire, own, max_body)?;
        let greeted = self.await_hello(&mut reader).await;

        let is_client = matches!(greeted, Ok(Ok(())));
        let others = self.clients.fetch_add(is_client.into(), Ordering::Relaxed);
        let _leaves = OnDrop(|| _ = self.clients.fetch_sub(is_client.into(), Ordering::Relaxed));
        let refusal = match greeted {
            Ok(Ok(())) if others + SPARE_CONNECTIONS >= settings.options.limits.connections => {
                PortRefusal::TooManyConnections
            }
            Ok(Ok(())) if !self.is_ready() => PortRefusal::NotReady,
            Ok(Ok(())) => {
                self.slots.recognise(id);
                let sessions = settings.sessions;
                let max_request_bytes = settings.max_request_bytes;
                reader.greet(&ToClient::Welcome { version: VERSION, sessions, max_request_bytes }).await?;
                return Connection::run(self, reader, duplex.closer).await;
            }
            Ok(Err(problem)) => PortRefusal::Rejected(problem),
            // A client of another cluster, or one that uses TLS, cannot read our reply. But it learns from the
            // reply's header that it is at the wrong port.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                PortRefusal::Rejected(error.to_string())
            }
            Err(error) => {
                reader.linger().await;
                return Err(error);
            }
        };
        reader.greet(&ToClient::Refused(refusal)).await?;
        reader.linger().await;
        Ok(())
    }

    /// Secures the connection, and checks the client's first message. The inner error is the reason to reject it.
    async fn await_hello(&self, reader: &mut FrameReader<'_>) -> io::Result<Result<(), String>> {
        let runtime = &self.tasks.runtime;
        let began = runtime.now();
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls
            && !tls.accept_client(reader).await?
            && !self.admits_plain_text
        {
            return Ok(Err(
                "it needs a key: issue one with `client-key`, and pass it to `with_key_file`".to_owned()
            ));
        }
        loop {
            match reader.next()? {
                Some(ToNode::Hello { version, application }) => {
                    return Ok(self.check_hello(version, &application));
                }
                Some(_) => return Ok(Err("the first message is no greeting".to_owned())),
                None if runtime.since(began) >= self.settings.options.limits.handshake_timeout => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                None => _ = reader.receive().await?,
            }
        }
    }

    fn check_hello(&self, version: u32, application: &str) -> Result<(), String> {
        let own = self.codec.application;
        if version < VERSION {
            Err(format!("it needs version {VERSION} of the protocol: upgrade quorate in the client"))
        } else if application != own && !application.is_empty() && !own.is_empty() {
            Err(format!("it runs the APPLICATION {own:?}: check the addresses"))
        } else {
            Ok(())
        }
    }
}
