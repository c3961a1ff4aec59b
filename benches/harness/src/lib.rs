//! CPU time, allocations and medians for the comparisons. Each comparison runs on one thread.

pub mod allocations;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The CPU time that this thread spends in `work`, so that other processes count little.
pub fn cpu_time(work: impl FnOnce()) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative");
    let began = now();
    work();
    now() - began
}

/// Operations per second of CPU time. Calls `work` with numbers of operations until `window` is used up.
pub fn rate(window: Duration, mut work: impl FnMut(u64)) -> f64 {
    let (mut batch, mut done, mut used) = (16, 0, Duration::ZERO);
    while used <= window {
        used += cpu_time(|| work(batch));
        done += batch;
        batch = (batch * 2).min(4096);
    }
    done as f64 / used.as_secs_f64()
}

/// The median of at least one value.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
