//! The messages and the record of request-response.

use std::time::Duration;

use quorate::rpc::{CallError, CallId, Cause};
use quorate_core::internal::hidden::rpc::{Message, RunId, SessionId};

use crate::same_values;

#[test]
fn rpc_messages_and_records() {
    let (call, session) =
        (CallId { run: RunId(u64::MAX), sequence: 300 }, SessionId { run: RunId(2), number: 3 });
    let time_left = Duration::new(4, 5);
    same_values(
        "rpc-message",
        &[
            ("open", Message::Open { nonce: call }),
            ("opened", Message::Opened { nonce: call, session: Some(session) }),
            ("call", Message::Call { session, call, time_left, request: vec![6_u8, 7] }),
            ("answer", Message::Answer { call, result: Ok(vec![8]) }),
            ("not-run", Message::Answer { call, result: Err(CallError::NotRun(Cause::CalleeBusy)) }),
            ("progress", Message::Progress { session, next: call, open: vec![9, 200], is_probe: true }),
            ("resend", Message::Resend { session, calls: vec![9] }),
            ("session-lost", Message::SessionLost { session }),
        ],
    );
    let causes = [
        Cause::TimedOut,
        Cause::Cancelled,
        Cause::CallerBusy,
        Cause::CalleeBusy,
        Cause::SessionLost,
        Cause::TooLarge { bytes: 2, limit: 1 },
        Cause::Unencodable,
        Cause::Unreadable { type_name: "" },
        Cause::NoHandler,
        Cause::Panicked,
        Cause::Stopped,
    ];
    same_values("rpc-message", &[("errors", causes.map(CallError::MayHaveRun))]);
    let local = [Cause::UnknownCallee, Cause::NoListener];
    same_values("rpc-message", &[("local-errors", local.map(CallError::NotRun))]);
    same_values("rpc-cell", &[("run", RunId(300))]);
}
