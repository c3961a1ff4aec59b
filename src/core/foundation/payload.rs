//! Application data that a protocol stores and forwards without interpreting it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// What an application passes through a protocol: a command, the work of a transaction, the input of a saga. The
/// protocols look at nothing but its size.
///
/// It is cloned whenever it is sent, persisted, or passed to the application. Use a type with a cheap `Clone`
/// (`Arc<[u8]>`, or a wrapper of `bytes::Bytes`), or `()` if there is nothing to pass.
pub trait Payload: Clone + PartialEq {
    /// The size in bytes, as counted against the limits of a configuration. A payload that is a small part of a shared
    /// buffer keeps all of the buffer in memory, which this size should then include. It should also cover the encoded payload,
    /// since flow control rests on it. A node refuses a payload whose encoding fits no message, whatever this size is.
    fn size_bytes(&self) -> usize;
}

macro_rules! payloads {
    ($($t:ty => |$p:ident| $size:expr),* $(,)?) => {
        $(impl Payload for $t { fn size_bytes(&self) -> usize { let $p = self; $size } })*
    };
}
payloads!(
    () => |_p| 0,
    u8 => |_p| 1,
    u16 => |_p| 2,
    u32 => |_p| 4,
    u64 => |_p| 8,
    i32 => |_p| 4,
    i64 => |_p| 8,
    Vec<u8> => |p| p.len(),
    Box<[u8]> => |p| p.len(),
    Arc<[u8]> => |p| p.len(),
    String => |p| p.len(),
);
