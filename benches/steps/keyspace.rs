//! The steps of a keyspace with a million keys of 16 bytes and values of 256 bytes.

use std::hint::black_box;
use std::sync::LazyLock;

use criterion::Criterion;
use quorate::coordination::keyspace::{Get, KeyRange, Keyspace, Put};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use super::bench;

const KEYS: u64 = 1_000_000;

static FULL: LazyLock<Keyspace> = LazyLock::new(|| {
    let mut keyspace = Keyspace::default();
    (0..KEYS).for_each(|number| put(&mut keyspace, number));
    keyspace
});

/// Consecutive numbers have keys that are far apart.
fn key(number: u64) -> String {
    format!("{:016x}", (number % KEYS).reverse_bits())
}

fn put(keyspace: &mut Keyspace, number: u64) {
    keyspace.apply(Index(number), Put::new(key(number), [0; 256]).into()).expect("there is room");
}

pub(crate) fn all(criterion: &mut Criterion) {
    let (mut numbers, mut written) = (0.., None);
    let mut next = || numbers.next().unwrap_or(0);
    bench(criterion, "keyspace", "put", 1, |bencher| {
        let keyspace = written.get_or_insert_with(|| FULL.clone());
        bencher.iter(|| put(keyspace, next()));
    });
    let mut read = |name, get: fn(String) -> Get| {
        bench(criterion, "keyspace", name, 1, |bencher| {
            let keyspace = &*FULL;
            bencher.iter(|| black_box(keyspace.range(&get(key(next())))));
        });
    };
    read("get", Get::new);
    read("page of 500 keys, with the count", |key| Get::new(KeyRange::starting_at(key)).limit(500));
}
