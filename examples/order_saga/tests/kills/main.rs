//! Tests of the example `order-saga`: real processes on loopback, killed at random, and their error messages.
#![allow(missing_docs, unreachable_pub, reason = "a test")]
#![allow(dead_code, reason = "the tests call only a part of the example's modules")]

#[path = "../../src/args.rs"]
mod args;
#[path = "../../src/audit.rs"]
mod audit;
#[path = "../../src/customers.rs"]
mod customers;
#[path = "../../src/import.rs"]
mod import;
#[path = "../../src/kill.rs"]
mod kill;
#[path = "../../src/lines.rs"]
mod lines;
#[path = "../../src/node.rs"]
mod node;
#[path = "../../src/operator.rs"]
mod operator;
#[path = "../../src/orders.rs"]
mod orders;
#[path = "../../src/processes.rs"]
mod processes;
#[path = "../../src/shop.rs"]
mod shop;

mod commands;
mod network;
mod random_kills;
mod upgrades;

/// The path of the program. Cargo builds it for this test.
const PROGRAM: &str = env!("CARGO_BIN_EXE_order-saga");

/// Replaces the function of `main.rs`.
fn print_line(line: &str) {
    println!("{line}");
}
