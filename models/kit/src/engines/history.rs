//! Consistency checks for recorded histories of client calls: linearizability, sequential and causal consistency,
//! session guarantees, convergence.
//!
//! A [`History`] contains the calls of some clients: the object, the operation, the times and the outcome of each. It
//! comes from a [`Recorder`], from a file, or from a simulator with virtual time. A call of *unknown* outcome (a
//! timeout) may take effect at any time after it was called, or never.
//!
//! ```
//! use quorate_check::history::{BUDGET, Key, Recorder, Register, RegisterOperation, RegisterOutcome, linearizable};
//!
//! let recorder = Recorder::new(1_000);
//! let (mut one, mut two) = (recorder.client(), recorder.client()); // each for a thread of its own
//! one.called(0, Key(7), RegisterOperation::Write(5))?;
//! one.returned(10, RegisterOutcome::Done);
//! two.called(20, Key(7), RegisterOperation::Read)?;
//! two.returned(30, RegisterOutcome::Value(0)); // stale
//! drop((one, two));
//! let verdict = linearizable(&Register { initial: 0 }, &recorder.history()?, BUDGET);
//! assert_eq!(verdict.violation().map(|violation| violation.calls.len()), Some(2));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What can be checked
//! With `n` calls, `c` clients, and `k` calls open at once on one object:
//!
//! | check | means | source | of | costs |
//! |---|---|---|---|---|
//! | [`linearizable`] | each call takes effect at one moment between its call and its answer | Herlihy and Wing 1990 | any object | `n log n` for writes and reads of distinct values (Gibbons and Korach 1997); else a search (Wing and Gong 1993, Lowe 2017), `n` times what `k` calls can do in any order, at worst `2^k` times the states |
//! | [`sequential`] | all calls have one order that respects the order of each client | Lamport 1979 | any object | NP-complete: a history that is linearizable, or not causal, costs no more than those checks; else a search, at worst `n^c` |
//! | [`causal`], weak | a client that sees a write also sees the writes before it (CC) | Bouajjani et al. 2017 | distinct values | `n c log n` |
//! | [`causal`], convergent | and all clients agree on one order of unrelated writes (CCv) | Bouajjani et al. 2017 | distinct values | `n c log n` |
//! | [`session`] | read your writes, monotonic reads, monotonic writes, writes follow reads | Terry et al. 1994 | distinct values | `n c log n` |
//! | [`convergent`] | after the last update all clients read the same, and no acknowledged update is lost | Vogels 2009 | any object | as linearizability |
//!
//! Causal memory (CM), the third variant of Bouajjani et al., is not checked. *Distinct values* means that each value
//! is written to a key at most once, and the initial value never; anything else is [`UnsupportedHistory`].
//!
//! # Verdicts
//! Searches have a budget. A completed search returns [`Verdict::Holds`] or [`Verdict::Violated`], and one
//! that runs out of budget [`Verdict::Undecided`]. A [`Violation`] is a small set of calls that violate the
//! guarantee by themselves. We cannot find it by simply removing calls, because removing a write would turn a
//! read of its value into a new violation. So the checks that search for an order *forget* calls instead:
//! they treat both a call's outcome and whether it took effect as unknown. If the remaining calls still
//! cannot be explained, they are a violation whatever the forgotten ones did. The checks of causality and
//! sessions remove a write together with its reads.
//!
//! The first history of each type of object that satisfies a guarantee prints a summary, unless a property of a
//! world runs the check.
//!
//! # Calls of unknown outcome
//! Each such call may or may not have taken effect, which could double the work. Three rules usually prevent
//! that. Equal calls are counted instead of distinguished. If some set of them was sufficient, larger sets
//! are not tried. And calls that cannot affect any known outcome are ignored ([`SearchHints`]). Lists and
//! queues can still be expensive if no read shows the order in which such calls took effect, which is why
//! searches have a budget.
//!
//! # Your own objects
//! Implement [`Sequential`]: the state of the object, and the effect of an operation. The provided methods are optional
//! and make checks faster.

mod accesses;
mod call;
mod causal;
mod convergence;
mod file;
mod linearizable;
mod object;
mod objects;
mod recorder;
mod search;
mod sequential;
mod session;
mod shrink;
mod verdict;
mod zones;

#[cfg(feature = "cli")]
pub(crate) use call::Builder;
pub use call::{Answer, Call, Client, Event, EventError, EventErrorKind, EventKind, History, Key};
pub use causal::{Causality, causal};
pub use convergence::convergent;
pub use file::{Limits, ReadError, VERSION};
pub use linearizable::{BUDGET, HistoryOf, linearizable};
pub use object::{Access, NoHints, Observed, SearchHints, Sequential, Step};
pub use objects::{
    Kv, KvOperation, KvOutcome, List, ListOperation, ListOutcome, Lock, LockOperation, LockOutcome, Queue,
    QueueOperation, QueueOutcome, Register, RegisterOperation, RegisterOutcome,
};
pub use recorder::{ClientLog, LogFull, Recorder, RecordingError};
pub use sequential::sequential;
pub use session::{Guarantee, session};
pub use verdict::{Undecided, UnsupportedHistory, Verdict, Violation};
