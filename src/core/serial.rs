//! Helpers for serde: byte strings, and deserialization that checks what it reads.

pub mod bytes;

/// Implements `Deserialize` for a struct: reads its fields, listed in the order of their declaration, and then requires
/// each check to succeed. So every value that exists is valid. Fields after a semicolon are not serialized and get their
/// defaults.
macro_rules! deserialize_checked {
    (
        $name:ident<$($param:ident $(: $bound:ident $(+ $more:ident)*)?),*>
        { $($(#[$attribute:meta])* $field:ident),+ $(; $($skipped:ident),+)? }
        |$value:ident| $($check:expr),+
    ) => {
        impl<'de, $($param: serde::Deserialize<'de> $(+ $bound $(+ $more)*)?),*> serde::Deserialize<'de>
            for $name<$($param),*>
        {
            // `Self` determines the type of each field.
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
pub(crate) use deserialize_checked;
