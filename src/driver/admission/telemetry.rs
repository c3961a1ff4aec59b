//! The metrics and tracing events of a shared policy.

use crate::resilience::breaker::Change;
use crate::resilience::policy::Notice;
#[cfg(feature = "metrics")]
use crate::resilience::{Outcome, policy::Refusal};

#[derive(Debug)]
pub(super) struct Telemetry {
    name: String,
    #[cfg(feature = "metrics")]
    counters: Counters,
    /// The gauges for the numbers of running calls and of queued calls, in that order.
    #[cfg(feature = "metrics")]
    gauges: [metrics::Gauge; 2],
}

impl Telemetry {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            #[cfg(feature = "metrics")]
            counters: Counters::new(name),
            #[cfg(feature = "metrics")]
            gauges: ["quorate_policy_running", "quorate_policy_waiting"]
                .map(|gauge| metrics::gauge!(gauge, "policy" => name.to_owned())),
        }
    }

    /// Emits the metrics and tracing events for the `notices` of one step. `before` and `after` hold the
    /// numbers of running and of queued calls.
    #[cfg_attr(not(feature = "metrics"), allow(unused_variables, reason = "only gauges need the numbers"))]
    pub(super) fn report(&self, notices: &[Notice], before: [usize; 2], after: [usize; 2]) {
        // This runs outside the policy's lock, so threads may report out of order. Adding differences gives
        // the right total in any order, whereas setting the value could leave a stale one.
        #[cfg(feature = "metrics")]
        for ((gauge, before), after) in self.gauges.iter().zip(before).zip(after) {
            if before != after {
                gauge.increment(after as f64 - before as f64);
            }
        }
        let name = &self.name;
        for notice in notices {
            #[cfg(feature = "metrics")]
            self.counters.count(notice);
            match notice {
                Notice::Changed(Change::Opened { wait }) => {
                    event!(direct warn, "the breaker of {name} opened for {wait:?}");
                }
                Notice::Changed(Change::HalfOpened) => {
                    event!(direct info, "the breaker of {name} half-opened");
                }
                Notice::Changed(Change::Closed) => event!(direct info, "the breaker of {name} closed"),
                Notice::ModeSet(Some(mode)) => {
                    event!(direct info, "the breaker of {name} has the mode {mode:?}");
                }
                Notice::Refused { reason, .. } | Notice::Dismissed { reason, .. } => {
                    event!(direct debug, "{name} refused a call: {reason}");
                }
                _ => {}
            }
        }
    }
}

/// Defines `Counters`, with one counter for each `name: pattern` pair, which counts the notices matching that
/// pattern. All are registered up front, so that counting does not allocate.
#[cfg(feature = "metrics")]
macro_rules! counters {
    ($($event:ident: $notice:pat,)+) => {
        #[derive(Debug)]
        struct Counters {
            $($event: metrics::Counter,)+
        }

        impl Counters {
            fn new(name: &str) -> Self {
                let counter = |event: &'static str| {
                    metrics::counter!("quorate_policy_events_total", "policy" => name.to_owned(), "event" => event)
                };
                Self { $($event: counter(stringify!($event)),)+ }
            }

            fn count(&self, notice: &Notice) {
                use Notice::{Admitted, Changed, Dismissed, Finished, Queued, Refused, Started};
                match notice {
                    $($notice => self.$event.increment(1),)+
                    _ => {}
                }
            }
        }
    };
}

#[cfg(feature = "metrics")]
counters! {
    admitted: Admitted { .. } | Started { .. },
    queued: Queued { .. },
    refused_by_breaker: Refused { reason: Refusal::Breaker(_), .. } | Dismissed { reason: Refusal::Breaker(_), .. },
    refused_by_budget: Refused { reason: Refusal::Budget, .. } | Dismissed { reason: Refusal::Budget, .. },
    refused_by_bulkhead: Refused { reason: Refusal::Full, .. },
    refused_by_rate_limit: Refused { reason: Refusal::Limited { .. }, .. },
    timed_out_in_queue: Dismissed { reason: Refusal::TimedOut, .. },
    succeeded: Finished { outcome: Outcome::Succeeded, .. },
    failed: Finished { outcome: Outcome::Failed, .. },
    ignored: Finished { outcome: Outcome::Ignored, .. },
    cancelled: Finished { outcome: Outcome::Cancelled, .. },
    opened: Changed(Change::Opened { .. }),
    half_opened: Changed(Change::HalfOpened),
    closed: Changed(Change::Closed),
}
