//! The driver on Windows, or under Wine.

mod cluster;
mod store;
