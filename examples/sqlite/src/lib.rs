//! A bank whose accounts are in a replicated database: [`bank`] on SQLite, and [`on_redb`] on redb.

pub mod bank;
pub mod on_redb;
