//! An application's value reads back as written, also after a change of its type, or there is an error.

use std::collections::{BTreeSet, HashMap, HashSet};

use quorate::testing::assert_pinned;
use quorate::wire::{self, DecodeError, EncodeError, Encoding, SelfDescribing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

fn upgrade<Old: Serialize + DeserializeOwned, New: Serialize + DeserializeOwned>(
    old: &Old,
) -> Result<New, DecodeError> {
    Encoding::decode(&Encoding::SelfDescribing.encode(old).unwrap())
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum First {
    Raise(u64),
    Label { text: String },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Second {
    Clear,
    Label { colour: Option<u8>, text: String },
    Raise(i64),
}

#[test]
fn a_value_that_only_has_the_same_bytes_is_refused() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        coupon: Option<()>,
        items: Vec<u8>,
    }
    let order = Order { coupon: None, items: vec![0] };
    let mut bytes = Vec::new();
    wire::encode(&order, 100, &mut bytes).unwrap();
    assert_eq!(wire::decode(&bytes), Ok(Order { coupon: Some(()), items: vec![] }));
    assert_eq!(wire::check(&order), Err(EncodeError::Unreadable));
    assert_eq!(Encoding::Postcard.encode(&order), Err(EncodeError::Unreadable));
    let mut out = vec![7];
    assert_eq!(wire::encode_for_storage(&order, b"", 100, &mut out), Err(EncodeError::Unreadable));
    assert_eq!(out, [7]);
    assert_eq!(upgrade(&order), Ok(order));
}

#[test]
fn hashed_containers_and_nan_read_back() {
    let map: HashMap<String, HashSet<u32>> = (0..30).map(|n| (n.to_string(), (0..n).collect())).collect();
    let mut bytes = Vec::new();
    wire::encode_for_storage(&map, b"", usize::MAX, &mut bytes).unwrap();
    assert_eq!(wire::decode_from_storage(&bytes, b"").as_ref(), Ok(&map));
    assert_eq!(upgrade(&map), Ok(map));
    assert_eq!(wire::check(&f64::NAN), Ok(()));
    assert!(upgrade::<_, f32>(&f32::NAN).unwrap().is_nan());
}

#[test]
fn added_fields_and_reordered_variants_work() {
    assert_eq!(upgrade(&First::Raise(101)), Ok(Second::Raise(101)));
    let label = First::Label { text: "x".repeat(10_000) };
    assert_eq!(upgrade(&label), Ok(Second::Label { colour: None, text: "x".repeat(10_000) }));
}

#[test]
fn long_keys_and_omitted_empty_fields_work() {
    let long = json!({ "k".repeat(10_000): 1 });
    assert_eq!(upgrade(&long), Ok(long));
    let label = Second::Label { colour: None, text: "x".into() };
    assert_eq!(upgrade(&label), Ok(First::Label { text: "x".into() }));
    assert_eq!(
        upgrade::<_, First>(&Second::Label { colour: Some(0), text: "x".into() }),
        Err(DecodeError::Lossy)
    );
}

#[test]
fn a_change_that_loses_data_is_an_error() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Pay {
            memo: Option<String>,
        },
        #[serde(other)]
        Unknown,
    }
    assert_eq!(upgrade::<_, Tagged>(&json!({"type": "Pay", "note": "rent"})), Err(DecodeError::Lossy));
    assert_eq!(upgrade::<_, Tagged>(&json!({"type": "Refund"})), Err(DecodeError::Lossy));
    assert_eq!(upgrade::<_, f32>(&0.1_f64), Err(DecodeError::Lossy));
    assert_eq!(upgrade::<_, BTreeSet<u8>>(&vec![1, 1]), Err(DecodeError::Lossy));
    assert_eq!(upgrade::<_, Second>(&First::Raise(u64::MAX)), Err(DecodeError::Malformed));
    assert_eq!(upgrade::<_, First>(&Second::Clear), Err(DecodeError::Malformed));
}

#[test]
fn values_that_cbor_confuses_are_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Credit(u64),
        Debit(u64),
    }
    let cbor = Encoding::SelfDescribing;
    assert_eq!(cbor.encode(&Untagged::Debit(1)), Err(EncodeError::Unreadable));
    assert_eq!(cbor.encode(&[Some(None::<u8>)]), Err(EncodeError::Unreadable));
    assert_eq!(
        cbor.encode(&(0..300).fold(json!(0), |inner, _| json!([inner]))),
        Err(EncodeError::Unreadable)
    );
}

#[test]
fn a_stored_payload_opens_with_a_newer_type() {
    let stored = b"\x01\x0f\xcb\xa1\x65Label\xa1\x64text\x60";
    let written = SelfDescribing::new(First::Label { text: String::new() }).unwrap();
    assert_eq!(Encoding::Postcard.encode(&written).unwrap(), stored);
    let read: SelfDescribing<Second> = wire::decode(stored).unwrap();
    assert_eq!(*read, Second::Label { colour: None, text: String::new() });
}

/// The bytes of `First::Raise(101)`.
const PINNED: &str = "cc2f813b47e91fd4d20065";

#[test]
fn pinned_bytes_accept_the_same_type() {
    assert_pinned(&First::Raise(101), PINNED);
}

#[test]
#[should_panic = "02ca01\", but"]
fn pinned_bytes_detect_a_changed_type() {
    assert_pinned(&Second::Raise(101), PINNED);
}

#[test]
#[should_panic = "keep old names with #[serde(rename)]"]
fn pinned_bytes_detect_a_renamed_variant() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Renamed {
        Increase(u64),
    }
    assert_pinned(&Renamed::Increase(101), PINNED);
}

#[test]
#[should_panic = "lack the checksum"]
fn pinned_bytes_without_a_checksum_ask_for_a_new_pin() {
    assert_pinned(&First::Raise(101), "01 00 65");
}
