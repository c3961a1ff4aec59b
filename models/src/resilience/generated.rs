//! Generated runs of admission control: random options and operations, with each result compared to that of a [reference].
//!
//! All durations of a run are small multiples of one *tick*, so events often coincide with limits. The tests of the shared breaker,
//! policy and limiters in `tests/driver/admission` include `candidate.rs`, `draws.rs` and the references too.

mod breaker;
mod caller;
mod candidate;
mod draws;
mod limits;
mod options;
mod policy;
mod queues;
mod reference;
mod retries;

use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

pub(crate) const GENERATORS: &[Generator] = &[
    breaker::OPERATIONS,
    breaker::OUTAGES,
    policy::POLICIES,
    retries::CALLS,
    retries::MACHINES,
    retries::BUDGETS,
    retries::DEADLINES,
    limits::RESERVATIONS,
    limits::KEYS,
    limits::CLOCKS,
    limits::ADAPTIVE,
    limits::SHEDDERS,
    queues::BULKHEADS,
    queues::BUFFERS,
    options::VALIDATION,
];

/// Runs so many cases of `steps` operations. Each case has its own options.
fn repeat(run: &mut Run, cases: u32, steps: u32, case: fn(&mut Dice, &mut Run)) {
    for _ in 0..cases {
        run.count_events(steps.into());
        case(&mut run.dice(), run);
    }
}
