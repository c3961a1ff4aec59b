//! The workflow engine, with random plans and commands, against a plain reference.

mod commands;
mod fixture;
mod plans;
mod reference;
mod retention;
mod store;
