//! What all engines share: the rules of any spec behind one set of types, traces, and reports.

pub(crate) mod assertion;
pub mod counterexample;
pub(crate) mod cross_checked;
pub mod draw;
pub(crate) mod engine;
pub(crate) mod erased;
pub(crate) mod gaps;
pub(crate) mod numbering;
pub(crate) mod replay;
pub(crate) mod report;
pub(crate) mod scope_summary;
