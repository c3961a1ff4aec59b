//! The protocol between a client and the port of a node.

use std::time::Duration;

use quorate::id::RequestId;
use quorate::internal::replicated::client::{PortRefusal, ToClient, ToNode, encode_value};
use quorate::raft::Refusal;
use quorate::replicated::{Cause, CommandNumber, Error, SessionId, SessionLimits};
use quorate::wire::Encoding;

use crate::same_values;

#[test]
fn messages() {
    let id = RequestId(1);
    let session = SessionId(2);
    let timeout = Duration::from_millis(1500);
    let value = || encode_value(Encoding::Checked, &7_u64).unwrap();
    let to_node = vec![
        ToNode::Hello { version: 1, application: "shop".to_owned() },
        ToNode::OpenSession { id },
        ToNode::Write {
            id,
            timeout,
            number: CommandNumber { session, number: 4, acknowledged: 3 },
            command: value(),
        },
        ToNode::Read { id, timeout, query: value() },
        ToNode::CloseSession(session),
        ToNode::ReleaseSession(session),
    ];
    same_values("clients", &[("to-node", to_node)]);

    let sessions = SessionLimits { timeout_ms: 1, max_responses: 2, max_sessions: 3 };
    let mut to_client = vec![
        ToClient::Welcome { version: 1, sessions, max_request_bytes: 4 },
        ToClient::Refused(PortRefusal::NotReady),
        ToClient::Refused(PortRefusal::TooManyConnections),
        ToClient::Refused(PortRefusal::Rejected("why".to_owned())),
        ToClient::SessionOpened { id, session },
        ToClient::Applied { id, response: value() },
        ToClient::Answered { id, answer: value() },
        ToClient::Failed { id, error: Error::Unknown(Cause::TimedOut) },
    ];
    let causes = [
        Cause::Full,
        Cause::Refused(Refusal::TooLarge { limit: 5 }),
        Cause::SessionExpired,
        Cause::Stopped,
        Cause::NeedsVersion(6),
        Cause::Unreadable,
        Cause::AnswerTooLarge,
    ];
    to_client.extend(causes.map(|cause| ToClient::Failed { id, error: Error::NotApplied(cause) }));
    same_values("clients", &[("to-client", to_client)]);
}
