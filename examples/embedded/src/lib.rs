//! A replicated key-value store on `WireNode`, with its own event loop, transport and store, and its map in a
//! database. `README.md` shows how to run it.
//!
//! ```text
//!  clients ---- commands ---->  +------------+  ---- packets ---->  network::outbound
//!          <--- replies ------  | event_loop |  <--- bytes -------  network::inbound
//!  workers <--- jobs ---------  |  WireNode  |  ---- jobs ------->  worker
//!  (kv)    ---- results ----->  |  service   |  <--- results -----  (store)
//!                               +------------+
//! ```
//!
//! One thread owns the node, and blocks only to wait for its next input. Sockets, the store and the database
//! have threads of their own, so a slow peer or a slow fsync delays no heartbeat.
//!
//! [`event_loop`], [`network`], [`listener`], [`worker`] and [`store`] run any machine, and can be copied as
//! they are. [`kv`], [`service`], [`protocol`] and [`clients`] are the application.

pub mod clients;
pub mod event_loop;
pub mod kv;
pub mod listener;
pub mod network;
pub mod protocol;
pub mod service;
pub mod store;
pub mod worker;

/// The result of an operation whose error is only shown to an operator.
pub type Fallible<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
