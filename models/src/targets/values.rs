//! Fuzzing of the encodings of an application's values: postcard, CBOR, and a change of the value's type.

use std::collections::BTreeMap;

use arbitrary::{Arbitrary, Unstructured};
use quorate::wire::{Encoding, SelfDescribing};
use quorate_check::fuzz::{Outcome, decode};
use quorate_check::spec::ensure;
use serde::{Deserialize, Serialize};

const READS_BACK: &str = "an encoded value decodes to an equal one";
const EVOLVES: &str = "a self-describing value survives reordered fields and a new optional one";
const NO_SILENT_LOSS: &str = "a stored field that the type lacks is an error, except in a message";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Arbitrary)]
struct Order {
    number: u64,
    lines: Vec<Line>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Arbitrary)]
enum Line {
    Empty,
    Note(String),
    Pair(i128, Option<char>),
    Prices { by_item: BTreeMap<u8, i16>, is_net: bool },
}

#[derive(Serialize, Deserialize)]
struct NewerOrder {
    coupon: Option<u8>,
    lines: Vec<Line>,
    number: u64,
}

/// Decodes the bytes as a stored value. Then draws a value from them, and encodes it in each way.
///
/// # Errors
/// The violated property.
#[inline]
pub fn values(bytes: &[u8]) -> Outcome {
    if let Ok(order) = Encoding::decode::<Order>(bytes) {
        check(&order)?;
    }
    let Ok(order) = Unstructured::new(bytes).arbitrary::<Order>() else { return Ok(0) };
    check(&order)?;
    Ok(1 + order.lines.len() as u64)
}

#[inline]
fn check(order: &Order) -> Result<(), String> {
    let refused = |error| format!("{order:?} is refused: {error}");
    let compact = Encoding::Postcard.encode(order).map_err(refused)?;
    let named = Encoding::SelfDescribing.encode(order).map_err(refused)?;
    ensure([&compact, &named].iter().all(|bytes| Encoding::decode(bytes).as_ref() == Ok(order)), READS_BACK)?;
    let payload =
        SelfDescribing::new(order.clone()).and_then(|it| Encoding::Postcard.encode(&it)).map_err(refused)?;
    ensure(decode::<SelfDescribing<Order>>(&payload)?.as_deref() == Some(order), READS_BACK)?;

    let mut newer = Encoding::decode::<NewerOrder>(&named).map_err(|_| EVOLVES)?;
    ensure(newer.number == order.number && newer.lines == order.lines && newer.coupon.is_none(), EVOLVES)?;
    newer.coupon = Some(1);
    let with_coupon = Encoding::SelfDescribing.encode(&newer).map_err(refused)?;
    ensure(Encoding::decode::<Order>(&with_coupon).is_err(), NO_SILENT_LOSS)?;
    Ok(ensure(Encoding::decode_message(&with_coupon).as_ref() == Ok(order), NO_SILENT_LOSS)?)
}
