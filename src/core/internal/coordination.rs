//! The private items of `coordination` that its driver adapter and its models need.

use alloc::string::String;

use crate::config::ConfigError;
use crate::coordination::ids::Minter;
use crate::coordination::jobs::Job;
use crate::coordination::keyspace::KeyRange;

pub use crate::coordination::adapter::*;

#[inline]
pub const fn is_one_key(keys: &KeyRange) -> bool {
    keys.is_one_key()
}

pub fn key_of_job(name: &str) -> Result<String, ConfigError> {
    Job::key_of(name)
}

pub fn key_of_ids(name: &str) -> Result<String, ConfigError> {
    Minter::key_of(name)
}
