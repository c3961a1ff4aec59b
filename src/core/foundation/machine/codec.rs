//! Gives a machine access to its driver's message encoding, without putting serde bounds on the machine.

use alloc::vec::Vec;

/// The encoding of a driver, with which a machine sends a long message in chunks.
#[derive(Debug)]
#[non_exhaustive]
pub struct Codec<M> {
    /// Encodes a message of any length.
    pub encode: fn(&M) -> Option<Vec<u8>>,
    /// Decodes what `encode` has returned on another node.
    pub decode: fn(&[u8]) -> Option<M>,
    /// The longest message that the driver delivers, in bytes.
    pub max_bytes: usize,
    /// Returns the length of what `encode` returns, without writing the bytes.
    count: Option<fn(&M) -> Option<usize>>,
}

impl<M> Codec<M> {
    /// A codec for any format.
    #[must_use]
    pub const fn new(
        encode: fn(&M) -> Option<Vec<u8>>,
        decode: fn(&[u8]) -> Option<M>,
        max_bytes: usize,
    ) -> Self {
        Self { encode, decode, max_bytes, count: None }
    }

    /// The codec of the [wire format](crate::wire).
    #[cfg(feature = "encoding")]
    #[must_use]
    pub fn wire(max_bytes: usize) -> Self
    where
        M: serde::Serialize + serde::de::DeserializeOwned,
    {
        let encode = |message: &M| {
            let mut bytes = Vec::new();
            crate::wire::encode(message, usize::MAX, &mut bytes).ok().map(|()| bytes)
        };
        Self::new(encode, |bytes| crate::wire::decode_in_any_order(bytes).ok(), max_bytes)
    }

    /// Like [`wire`](Self::wire), but can also compute the encoded length of a message without allocating the
    /// bytes. `wire` itself does not do this, because its caller may replace the public field `encode`, and
    /// the computed length would then be wrong.
    #[cfg(feature = "wire")]
    pub(crate) fn counting_wire(max_bytes: usize) -> Self
    where
        M: serde::Serialize + serde::de::DeserializeOwned,
    {
        // Add one byte for the format version. `encoded_bytes` returns `usize::MAX` for a message that cannot
        // be encoded, so the addition then overflows and gives `None`.
        let count = |message: &M| crate::wire::encoded_bytes(message).checked_add(1);
        Self { count: Some(count), ..Self::wire(max_bytes) }
    }

    /// The encoded length of `message`, or `None` if it cannot be encoded.
    pub(super) fn encoded_bytes(&self, message: &M) -> Option<usize> {
        match self.count {
            Some(count) => count(message),
            None => (self.encode)(message).map(|bytes| bytes.len()),
        }
    }
}

impl<M> Clone for Codec<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M> Copy for Codec<M> {}

#[cfg(all(test, feature = "wire"))]
mod tests {
    use alloc::string::String;

    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    enum Message {
        Text(String),
        #[serde(skip_serializing)]
        Unencodable,
    }

    #[test]
    fn counting_and_encoding_give_the_same_length() {
        for codec in [Codec::wire(1), Codec::counting_wire(1)] {
            for (length, bytes) in [(0, 3), (127, 130), (128, 132)] {
                let message = Message::Text("x".repeat(length));
                assert_eq!(codec.encoded_bytes(&message), Some(bytes));
            }
            assert_eq!(codec.encoded_bytes(&Message::Unencodable), None);
        }
    }
}
