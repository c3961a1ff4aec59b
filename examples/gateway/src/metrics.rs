//! Metrics for Prometheus. Labels come from the file, never from a request, so their number is bounded.

use std::sync::LazyLock;

use prometheus::core::Collector;
use prometheus::{HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Registry, TextEncoder};
use prometheus::{histogram_opts, opts};
use quorate::resilience::breaker::State;

use crate::gateway::Gateway;

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics::new().expect("the names are valid"));

pub(crate) struct Metrics {
    pub responses: HistogramVec,
    pub failed_attempts: IntCounterVec,
    pub cache_answers: IntCounter,
    pub cache_loads: IntCounter,
    pub reloads: IntCounterVec,
}

impl Metrics {
    fn new() -> prometheus::Result<Self> {
        let responses = histogram_opts!("gateway_response_seconds", "The time until a response begins.");
        let failed = opts!("gateway_failed_attempts_total", "Attempts that a server failed.");
        Ok(Self {
            responses: HistogramVec::new(responses, &["route", "status"])?,
            failed_attempts: IntCounterVec::new(failed, &["upstream", "server"])?,
            cache_answers: IntCounter::new("gateway_cache_answers_total", "Shared responses sent.")?,
            cache_loads: IntCounter::new("gateway_cache_loads_total", "Requests to fill the cache.")?,
            reloads: IntCounterVec::new(opts!("gateway_reloads_total", "Reloads of the file."), &["result"])?,
        })
    }

    /// Gauges are read anew each time, so those of a removed server disappear.
    pub(crate) fn render(&self, gateway: &Gateway) -> prometheus::Result<String> {
        let eligible = opts!("gateway_server_eligible", "Whether a server receives requests.");
        let eligible = IntGaugeVec::new(eligible, &["upstream", "server"])?;
        let open =
            IntGaugeVec::new(opts!("gateway_breaker_open", "Whether a breaker is open."), &["upstream"])?;
        for (name, upstream) in &gateway.upstreams {
            open.with_label_values(&[name])
                .set((upstream.breaker.status().breaker == Some(State::Open)).into());
            for server in upstream.servers.status() {
                eligible
                    .with_label_values(&[name.as_str(), &*server.endpoint.name])
                    .set(server.is_eligible.into());
            }
        }
        let registry = Registry::new();
        let all: [Box<dyn Collector>; 7] = [
            Box::new(self.responses.clone()),
            Box::new(self.failed_attempts.clone()),
            Box::new(self.cache_answers.clone()),
            Box::new(self.cache_loads.clone()),
            Box::new(self.reloads.clone()),
            Box::new(eligible),
            Box::new(open),
        ];
        all.into_iter().try_for_each(|collector| registry.register(collector))?;
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}
