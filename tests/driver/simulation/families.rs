//! One program for all families: the same start, the same probe and the same retry loop.

mod fixture;
mod probes;
mod retries;
mod starts;
mod verdicts;
