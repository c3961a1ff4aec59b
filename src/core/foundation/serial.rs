//! Helpers for serde: byte strings, and deserialization that checks what it reads.

pub mod bytes;

/// Implements `Deserialize` for a struct with invariants. It reads the fields, which must be listed in
/// declaration order, and fails unless every check succeeds. So deserializing cannot produce an invalid
/// value. Fields listed after a semicolon are not serialized and get their defaults.
#[allow(unused_macros, reason = "only some families of protocols use it")]
macro_rules! deserialize_checked {
    (
        $name:ident<$($param:ident $(: $bound:ident $(+ $more:ident)*)?),*>
        { $($(#[$attribute:meta])* $field:ident),+ $(; $($skipped:ident),+)? }
        |$value:ident| $($check:expr),+
    ) => {
        impl<'de, $($param: serde::Deserialize<'de> $(+ $bound $(+ $more)*)?),*> serde::Deserialize<'de>
            for $name<$($param),*>
        {
            // The macro is given field names but no types. So the helper struct below has one type parameter
            // per field, and the compiler infers them when the fields are moved into `Self`.
            #[allow(non_camel_case_types, reason = "each type parameter has the name of its field")]
            fn deserialize<Source: serde::Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
                use serde::{Deserialize, de::Error};

                #[derive(Deserialize)]
                struct $name<$($field),+> {
                    $($(#[$attribute])* $field: $field),+
                }
                let $name { $($field),+ } = $name::deserialize(source)?;
                let $value = Self { $($field,)+ $($($skipped: Default::default(),)+)? };
                $($check.map_err(Source::Error::custom)?;)+
                Ok($value)
            }
        }
    };
}
#[allow(unused_imports, reason = "only some families of protocols use it")]
pub(crate) use deserialize_checked;
