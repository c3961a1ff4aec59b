//! The messages and methods of etcd's v3 API, built without `protoc`.
//!
//! Each message is a struct for `prost`, and has a [`Schema`]. The schema finds unknown fields, which `prost` would skip, and
//! translates between protobuf and JSON. So no code is generated for each method.

pub mod client;
mod json;
mod messages;
mod methods;
mod schema;

pub use messages::*;
pub use methods::{Call, METHODS, Method, Request};
pub use schema::{Malformed, Schema};
