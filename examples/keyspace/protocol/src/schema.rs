//! The description of a protobuf message, and the check of a request against it.

use std::fmt;

use prost::encoding::{WireType, decode_key, decode_varint};

/// Transactions nest. The limit bounds the recursion of all decoders.
pub(crate) const MAX_DEPTH: usize = 64;

/// The fields of a message.
pub struct Schema {
    pub(crate) name: &'static str,
    pub(crate) fields: &'static [Field],
}

pub(crate) struct Field {
    pub(crate) tag: u32,
    /// The name in JSON.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) is_repeated: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Bool,
    Signed,
    Unsigned,
    /// The names of the values, from 0.
    Enum(&'static [&'static str]),
    Bytes,
    Text,
    Message(fn() -> &'static Schema),
}

/// One value on the wire.
#[derive(Clone, Copy)]
pub(crate) enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Why a request is refused before it runs.
#[derive(Debug, PartialEq, Eq)]
pub enum Malformed {
    /// A field or an enum value that a later version of the API may define.
    Unknown(String),
    /// Any other mistake.
    Invalid(String),
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unknown(text) | Self::Invalid(text)) = self;
        f.write_str(text)
    }
}

impl From<prost::DecodeError> for Malformed {
    fn from(error: prost::DecodeError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl Schema {
    /// Refuses unknown fields and enum values, also in nested messages.
    pub(crate) fn check(&self, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        self.check_depth(depth)?;
        self.visit(bytes, &mut |field, value| match (field.kind, value) {
            (Kind::Message(schema), Wire::Bytes(bytes)) => schema().check(bytes, depth + 1),
            (Kind::Enum(names), Wire::Number(number)) if number >= names.len() as u64 => {
                Err(self.unknown_value(field, &number, names))
            }
            _ => Ok(()),
        })
    }

    /// Calls `each` with the values of a message, in their order on the wire.
    pub(crate) fn visit(
        &self,
        mut bytes: &[u8],
        each: &mut dyn FnMut(&Field, Wire<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        while !bytes.is_empty() {
            let (tag, wire_type) = decode_key(&mut bytes)?;
            let field = self.fields.iter().find(|field| field.tag == tag);
            let field = field.ok_or_else(|| self.unknown_field(&tag))?;
            let invalid = |what| Malformed::Invalid(format!("{}.{} {what}", self.name, field.name));
            let is_number = !matches!(field.kind, Kind::Bytes | Kind::Text | Kind::Message(_));
            match wire_type {
                WireType::Varint if is_number => each(field, Wire::Number(decode_varint(&mut bytes)?))?,
                WireType::LengthDelimited if !is_number || field.is_repeated => {
                    let length = prost::decode_length_delimiter(&mut bytes)?;
                    let mut value = bytes.split_off(..length).ok_or_else(|| invalid("is truncated"))?;
                    if !is_number {
                        each(field, Wire::Bytes(value))?;
                    }
                    // Repeated numbers may be packed.
                    while is_number && !value.is_empty() {
                        each(field, Wire::Number(decode_varint(&mut value)?))?;
                    }
                }
                _ => return Err(invalid("has the wrong wire type")),
            }
        }
        Ok(())
    }

    pub(crate) fn check_depth(&self, depth: usize) -> Result<(), Malformed> {
        if depth > MAX_DEPTH {
            return Err(Malformed::Invalid(format!(
                "{} is nested deeper than {MAX_DEPTH} messages",
                self.name
            )));
        }
        Ok(())
    }

    pub(crate) fn unknown_field(&self, field: &dyn fmt::Display) -> Malformed {
        Malformed::Unknown(format!("{} has no field {field} in version 3.5 of the API: omit it", self.name))
    }

    pub(crate) fn unknown_value(&self, field: &Field, value: &dyn fmt::Display, names: &[&str]) -> Malformed {
        Malformed::Unknown(format!(
            "{}.{} is {value}: use one of {}",
            self.name,
            field.name,
            names.join(", ")
        ))
    }
}

/// Defines enums, whose values count from 0.
macro_rules! enums {
    ($($name:ident { $($variant:ident $text:literal),* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($variant),* }

        impl $name {
            const NAMES: &[&str] = &[$($text),*];

            /// The value of a field in a request that was checked against its schema.
            pub fn of(number: i32) -> Self {
                [$(Self::$variant),*][number as usize]
            }
        }
    )*};
}

/// Defines messages. A field is `TAG NAME ["NAME IN JSON"]: [optional|repeated] PROTOBUF_TYPE [(ENUM OR MESSAGE)]`.
macro_rules! messages {
    ($($(#[$attribute:meta])* $name:ident { $($tag:tt $field:ident $($json:literal)?: $($word:ident)+ $(($of:ident))?),* $(,)? })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        $(#[$attribute])*
        pub struct $name {
            $(#[prost($($word),+, tag = $tag)] pub $field: messages!(@type $($word)+ $($of)?),)*
        }

        impl $name {
            pub fn schema() -> &'static Schema {
                const FIELDS: &[Field] = &[$(Field {
                    tag: $tag,
                    name: [$($json,)? stringify!($field)][0],
                    kind: messages!(@kind $($word)+ $($of)?),
                    is_repeated: messages!(@is_repeated $($word)+),
                }),*];
                &Schema { name: stringify!($name), fields: FIELDS }
            }
        }
    )*};
    (@type repeated $($rest:ident)+) => { Vec<messages!(@type $($rest)+)> };
    (@type optional $($rest:ident)+) => { Option<messages!(@type $($rest)+)> };
    (@type bool) => { bool };
    (@type int64) => { i64 };
    (@type uint64) => { u64 };
    (@type int32 $of:ident) => { i32 };
    (@type bytes) => { Vec<u8> };
    (@type string) => { String };
    (@type message $of:ident) => { $of };
    (@kind repeated $($rest:ident)+) => { messages!(@kind $($rest)+) };
    (@kind optional $($rest:ident)+) => { messages!(@kind $($rest)+) };
    (@kind bool) => { Kind::Bool };
    (@kind int64) => { Kind::Signed };
    (@kind uint64) => { Kind::Unsigned };
    (@kind int32 $of:ident) => { Kind::Enum($of::NAMES) };
    (@kind bytes) => { Kind::Bytes };
    (@kind string) => { Kind::Text };
    (@kind message $of:ident) => { Kind::Message($of::schema) };
    (@is_repeated repeated $rest:ident) => { true };
    (@is_repeated $($rest:ident)+) => { false };
}

pub(crate) use {enums, messages};
