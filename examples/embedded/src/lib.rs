//! A replicated key-value store on `WireNode`, with its own event loop, transport and store. It uses nothing
//! from `quorate::driver`. `README.md` shows how to run it.
//!
//! ```text
//!  clients ---- commands ---->  +------------+  ---- packets ---->  network::outbound
//!          <--- replies ------  | event_loop |  <--- bytes -------  network::inbound
//!                               |  WireNode  |  ---- jobs ------->  disk
//!                               |  service   |  <--- completions -  (store)
//!                               +------------+
//! ```
//!
//! One thread owns the node, and blocks only to wait for its next input. Sockets and the disk have threads
//! of their own, so a slow peer or a slow fsync delays no heartbeat.
//!
//! [`event_loop`], [`network`], [`listener`], [`disk`] and [`store`] run any machine, and can be copied as
//! they are. [`kv`], [`service`], [`protocol`] and [`clients`] are the application.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "an event loop owns its clock, threads, sockets and files"
)]

pub mod clients;
pub mod disk;
pub mod event_loop;
pub mod kv;
pub mod listener;
pub mod network;
pub mod protocol;
pub mod service;
pub mod store;

/// The result of an operation whose error is only shown to an operator.
pub type Fallible<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
