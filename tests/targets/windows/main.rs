//! The driver on Windows, or under Wine.

mod cluster;
mod fixture;
mod readers;
mod store;
