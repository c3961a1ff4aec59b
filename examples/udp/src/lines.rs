//! The service: its state machine, and the protocol of its clients.

use quorate::id::RequestId;
use quorate::raft::Index;
use quorate::replicated::{Notice, Request, StateMachine};

#[derive(Default)]
pub(crate) struct Lines(Vec<String>);

impl StateMachine for Lines {
    type Command = String;
    type Response = usize;
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<String>;

    fn apply(&mut self, _: Index, line: String) -> usize {
        self.0.push(line);
        self.0.len()
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> Vec<String> {
        self.0.clone()
    }

    fn restore(&mut self, line: String) {
        self.0.push(line);
    }
}

/// Whether a client's datagram asks for the readiness of the node.
pub(crate) fn is_probe(datagram: &[u8]) -> bool {
    datagram.trim_ascii_end() == b"ready?"
}

/// The request in any other datagram of a client: `?` reads the number of lines, and any other text is appended.
pub(crate) fn request(id: RequestId, datagram: &[u8]) -> Request<String, ()> {
    match String::from_utf8_lossy(datagram).trim_end() {
        "?" => Request::Read { id, query: () },
        line => Request::Write { id, command: line.to_owned(), number: None },
    }
}

/// The reply to a client.
pub(crate) fn reply(notice: &Notice<usize, usize>) -> String {
    match notice {
        Notice::Applied { response: count, .. } | Notice::Answered { answer: count, .. } => {
            format!("{count}\n")
        }
        Notice::Failed { error, .. } => format!("{error}\n"),
        other => format!("{other:?}\n"),
    }
}
