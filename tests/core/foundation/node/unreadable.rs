//! Messages that serde writes, but cannot read back.

use std::marker::PhantomData;

use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::node::{NodeWarning, PacketError, WireAction, WireNode};
use quorate::time::Time;
use quorate::wire::EncodeError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::fixture::{MTU, ONE, TWO, options};
use crate::sender::Sender;

/// The positions of the messages that the sender reports. The receiver must refuse exactly these.
fn reported<M: PartialEq + Serialize + DeserializeOwned>(messages: Vec<M>) -> Vec<usize> {
    let start = |me: NodeId| {
        WireNode::recover_with(options(me), (), &Image::default(), |()| Ok(Sender::<M>(PhantomData)))
    };
    let mut sender = start(ONE).unwrap();
    let mut receiver = start(TWO).unwrap();
    let mut reported = Vec::new();
    let mut refused = Vec::new();
    for (position, message) in messages.into_iter().enumerate() {
        sender.request(message, Time::ZERO);
        while let Some(action) = sender.poll(Time::ZERO) {
            match action {
                WireAction::Warn(
                    warning @ NodeWarning::Unsendable { to: TWO, error: EncodeError::Unreadable },
                ) => {
                    assert!(warning.to_string().contains("cannot be decoded"), "{warning}");
                    reported.push(position);
                }
                WireAction::Send { packet, .. } => receiver.receive(ONE, &packet, Time::ZERO),
                _ => panic!("an unexpected action"),
            }
        }
        while let Some(action) = receiver.poll(Time::ZERO) {
            match action {
                WireAction::Warn(NodeWarning::BadPacket {
                    error: PacketError::Unreadable { .. }, ..
                }) => {
                    refused.push(position);
                }
                // The receiver greets, so later messages go to a peer that the sender knows.
                WireAction::Send { packet, .. } => sender.receive(TWO, &packet, Time::ZERO),
                _ => panic!("an unexpected action"),
            }
        }
    }
    assert_eq!(reported, refused);
    reported
}

#[test]
fn an_untagged_enum_is_reported_in_a_packet_and_in_fragments() {
    #[derive(PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Value {
        Text(String),
    }
    let values = [1, 3 * MTU].map(|bytes| Value::Text("x".repeat(bytes)));
    assert_eq!(reported(values.into()), [0, 1]);
}

#[test]
fn one_omitted_field_among_readable_messages_is_reported() {
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Note {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        number: Option<u8>,
    }
    let notes = (0..100).map(|number| Note { number: (number != 77).then_some(number) });
    assert_eq!(reported(notes.collect()), [77]);
}

#[test]
fn a_message_need_not_read_back_as_the_same_bytes_or_value() {
    let in_any_order: std::collections::HashSet<u32> = (0..100).collect();
    assert_eq!(reported(vec![in_any_order]).len(), 0);
    assert_eq!(reported(vec![f64::NAN]).len(), 0);
}
