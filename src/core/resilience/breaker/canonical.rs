//! The canonical form of a breaker, for the model checker. Generations, token serials and times only ever
//! grow, so the search would never reach the same state twice. The canonical form makes them relative, which
//! leaves a finite number of distinct states.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Breaker, Generation, Outstanding, Phase, Token};
use crate::resilience::canonicalize_time;
use crate::time::Time;

/// In canonical form, the generation of every token from an earlier generation.
const PAST: Generation = Generation(0);
/// The canonical generation of the breaker itself.
const PRESENT: Generation = Generation(1);

impl Breaker {
    /// The time that `now` becomes in [canonical form](Self::canonicalize).
    pub const CANONICAL_NOW: Time = Time(1 << 63);

    /// Returns the representative of all breakers that behave alike from `now` on.
    ///
    /// It behaves at [`CANONICAL_NOW`](Self::CANONICAL_NOW) as `self` does at `now`, and likewise at equal
    /// distances before and after. Tokens must be renamed by [`canonicalize_token`](Self::canonicalize_token).
    /// Generations and serials are renumbered, and times become relative to `now`. So an explorer meets finitely
    /// many canonical breakers, however long it runs.
    ///
    /// All waits that are over by `now`, but not yet polled, become the same. This makes no difference for
    /// readings from `now` on. It makes none for earlier readings either if the last call was made at `now`,
    /// because then no wait is over.
    #[must_use]
    pub fn canonicalize(&self, now: Time) -> Self {
        self.canonicalize_by(now, |outstanding, since| outstanding.canonicalize(since))
    }

    /// Like [`canonicalize`](Self::canonicalize), but does not assume what a check has to find out: that all
    /// tokens which are not outstanding behave alike.
    /// Renames each of `tokens` along with the breaker, so that distinct tokens stay distinct.
    ///
    /// The serials of the current generation that are outstanding or in `tokens` are renumbered from 1, in
    /// their order. Tokens of past generations keep their serials and share one past generation. Their number
    /// stays finite if every step is followed by this function.
    #[must_use]
    pub fn canonicalize_with_tokens(&self, now: Time, tokens: &mut [Token]) -> Self {
        let (past, present): (Vec<&mut Token>, Vec<&mut Token>) = tokens
            .iter_mut()
            .filter(|token| {
                token.generation == self.generation || token.generation.is_before(self.generation)
            })
            .partition(|token| token.generation != self.generation);
        let mut known: Vec<u64> = self.outstanding.iter().map(|lease| lease.serial).collect();
        known.extend(present.iter().map(|token| token.serial));
        known.sort_unstable();
        known.dedup();
        for token in past {
            token.generation = PAST;
        }
        for token in present {
            *token = Token { generation: PRESENT, serial: canonicalize_serial(&known, token.serial) };
        }
        self.canonicalize_by(now, |outstanding, since| {
            outstanding.canonicalize_by(
                |serial| canonicalize_serial(&known, serial),
                known.len() as u64,
                since,
            )
        })
    }

    fn canonicalize_by(
        &self,
        now: Time,
        outstanding: impl FnOnce(&Outstanding, &dyn Fn(Time) -> Time) -> Outstanding,
    ) -> Self {
        let longest = self.outstanding.iter().map(|lease| self.length_of(lease)).max().unwrap_or_default();
        // Normally all sufficiently old leases behave alike, so we cap their age. With a time-based window
        // they don't: an expired lease is counted as of its due time, and its exact age decides which other
        // outcomes were in the window then.
        let lease = match self.config.max_age {
            Some(_) => Duration::MAX,
            None => longest.saturating_add(self.config.backoff().max),
        };
        Self {
            config: self.config,
            generation: PRESENT,
            mode: self.mode,
            doublings: self.doublings,
            outage: self.current_outage(),
            phase: match self.phase {
                Phase::Open { since, wait } => {
                    Phase::Open { since: canonicalize_time(since, now, wait), wait }
                }
                phase @ (Phase::Closed | Phase::HalfOpen { .. }) => phase,
            },
            window: self.window.canonicalize(|since| canonicalize_time(since, now, Duration::MAX)),
            outstanding: outstanding(&self.outstanding, &|since| canonicalize_time(since, now, lease)),
        }
    }

    /// The name of `token` in [canonical form](Self::canonicalize).
    ///
    /// All tokens of past generations become one, because they behave alike. So do all ended tokens of the
    /// current generation.
    pub fn canonicalize_token(&self, token: &Token) -> Token {
        if token.generation == self.generation {
            let serial = self.outstanding.canonicalize_serial(token.serial);
            return Token { generation: PRESENT, serial };
        }
        if token.generation.is_before(self.generation) {
            return Token { generation: PAST, serial: 0 };
        }
        let ahead = token.generation.0.wrapping_sub(self.generation.0);
        Token { generation: Generation(PRESENT.0.wrapping_add(ahead)), serial: token.serial }
    }
}

/// The position of `serial` among the `known` ones, from 1.
fn canonicalize_serial(known: &[u64], serial: u64) -> u64 {
    known.partition_point(|other| *other < serial) as u64 + 1
}
