//! The hand-over of a lock with 64 contenders, with the steps of its keyspace.

use std::collections::VecDeque;

use criterion::Criterion;
use quorate::coordination::RecipeError;
use quorate::coordination::keyspace::Keyspace;
use quorate::coordination::locks::{Claim, Contender, Move, Standing};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;

use super::bench;

const NOW: Time = Time::ZERO;

fn run(mut contender: Contender, keyspace: &mut Keyspace) -> Contender {
    loop {
        match contender.poll(NOW) {
            Move::Write(command) => {
                contender.written(keyspace.apply(Index(1), command).map_err(RecipeError::Refused), NOW);
            }
            Move::Read(get) => contender.read(keyspace.range(&get).map_err(RecipeError::Refused), NOW),
            _ => return contender,
        }
    }
}

pub(crate) fn all(criterion: &mut Criterion) {
    let mut keyspace = Keyspace::default();
    let enter = |keyspace: &mut _| run(Contender::new(Claim::lock("a")).expect("a valid claim"), keyspace);
    let mut queue: VecDeque<_> = (0..64).map(|_| enter(&mut keyspace)).collect();
    bench(criterion, "locks", "hand-over, 64 contenders", 1, |bencher| {
        bencher.iter(|| {
            let mut next = queue.pop_front().expect("a waiter");
            next.changed();
            let mut holder = run(next, &mut keyspace);
            assert_eq!(holder.standing(NOW), &Standing::Holding);
            holder.release();
            run(holder, &mut keyspace);
            queue.push_back(enter(&mut keyspace));
        });
    });
}
