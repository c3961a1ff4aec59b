//! What `poll_with_store` reports about a message that serde writes, but cannot read back.

use std::marker::PhantomData;

use quorate::driver::{LoopAction, MemoryStore, poll_with_store};
use quorate::node::WireNode;
use quorate::time::Time;

use crate::fixture::{ONE, options};
use crate::sender::Sender;

#[test]
fn the_warning_does_not_claim_that_nothing_was_sent() {
    let mut node = WireNode::recover_with(options(ONE), (), |()| Ok(Sender(PhantomData))).unwrap();
    let mut store = MemoryStore::default();
    node.request(serde_json::Value::Bool(true), Time::ZERO);
    let mut poll = || poll_with_store(&mut node, &mut store, || Time::ZERO).unwrap();
    assert!(matches!(poll(), Some(LoopAction::Warn(text)) if text.contains("cannot be decoded")));
    assert!(matches!(poll(), Some(LoopAction::Send { .. })));
}
