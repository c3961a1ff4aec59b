//! Runs the gateway as a process, between raw sockets and backends on loopback.

mod access;
mod cache;
mod connections;
mod file;
mod fixture;
mod normal_form;
mod proxies;
mod registry;
mod upstreams;
