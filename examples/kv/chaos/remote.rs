//! The operations of the load, through a client that is not a member.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate::driver::service::{Client, ClientSetup, Reply};
use quorate::id::ClusterId;
use quorate_check::history::{Key, KvOperation, KvOutcome};

use crate::command::{Op, Outcome, Read};
use crate::state::State;

/// Long enough to leave a paused node, but so short that some calls end during a fault.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Remote(Client<State>);

impl Remote {
    /// `None` if there are no ports.
    pub(super) fn start(ports: &[SocketAddr]) -> Result<Option<Self>, String> {
        if ports.is_empty() {
            return Ok(None);
        }
        let client = ClientSetup::new(ClusterId(1), ports).start().map_err(|error| error.to_string())?;
        Ok(Some(Self(client.with_timeout(TIMEOUT))))
    }

    pub(super) fn call(&self, Key(key): Key, operation: &KvOperation) -> Reply<Vec<Outcome>> {
        let key = Bytes::from(key.to_string());
        self.0.write(vec![match operation {
            KvOperation::Get => return self.0.read(vec![Read::Get(key)]),
            KvOperation::Set(value) => Op::Set(vec![(key, Bytes::copy_from_slice(value.as_bytes()))]),
            KvOperation::Del => Op::Del(vec![key]),
            KvOperation::Incr => Op::Incr { key, by: 1 },
        }])
    }

    pub(super) fn decode(operation: &KvOperation, outcomes: &[Outcome]) -> Result<KvOutcome, String> {
        Ok(match (operation, outcomes) {
            (KvOperation::Get, [Outcome::Value(value)]) => {
                KvOutcome::Value(value.as_ref().map(|value| String::from_utf8_lossy(value).into()))
            }
            (KvOperation::Set(_), [Outcome::Ok]) => KvOutcome::Done,
            (KvOperation::Del, [Outcome::Integer(count @ 0..=1)]) => KvOutcome::Deleted(*count == 1),
            (KvOperation::Incr, [Outcome::Integer(number)]) => KvOutcome::Number(*number),
            _ => return Err(format!("unexpected reply to {operation}: {outcomes:?}")),
        })
    }
}
