//! The text format of Prometheus, and the samples that every node has.

use core::fmt::{Display, Write};
use core::time::Duration;

use crate::driver::event_loop::health::NodeHealth;
use crate::driver::runtime::metrics::{BUCKET_MICROS, Metrics};
use crate::id::{ClusterId, NodeId};

impl NodeHealth {
    pub(in crate::driver) fn to_prometheus(&self) -> String {
        self.page(self.is_ready())
    }

    /// The metrics page with the given readiness, for adapters that have their own conditions for it.
    pub(in crate::driver) fn page(&self, is_ready: bool) -> String {
        let mut page = Page::of_node(self.cluster, self.node);
        page.add_probes(is_ready, self.is_live());
        page.add_counters(&self.metrics);
        page.into_text()
    }
}

/// Builds a page in the text format of Prometheus. It does not escape label values, so callers must.
#[derive(Default)]
pub(in crate::driver) struct Page {
    /// The name and the lines of each metric.
    families: Vec<(String, String)>,
    /// The labels that are added to each sample from now on.
    pub(in crate::driver) labels: String,
}

impl Page {
    pub(in crate::driver) fn of_node(cluster: ClusterId, node: NodeId) -> Self {
        Self { families: Vec::new(), labels: node_labels(cluster, node) }
    }

    pub(in crate::driver) fn add_probes(&mut self, is_ready: bool, is_live: bool) {
        let sample = |value| [(String::new(), u8::from(value))];
        self.family("ready", "gauge", "Whether the node is ready.", sample(is_ready));
        self.family("live", "gauge", "Whether the node runs, and does not hang.", sample(is_live));
    }

    pub(in crate::driver) fn add_counters(&mut self, metrics: &Metrics) {
        for (name, count) in metrics.counters() {
            self.family(
                &format!("{name}_total"),
                "counter",
                "See driver::Metrics.",
                [(String::new(), count)],
            );
        }
        let labels = self.labels.clone();
        let text = self.text_of("batch_seconds", "histogram", "The time to write and sync a batch.");
        let bounds = BUCKET_MICROS.map(|micros| Duration::from_micros(micros).as_secs_f64().to_string());
        let times = metrics.batch_times;
        let mut total = 0;
        for (bound, count) in bounds.iter().map(String::as_str).chain(["+Inf"]).zip(times.counts) {
            total += count;
            let _ = writeln!(text, "quorate_batch_seconds_bucket{{{labels},le=\"{bound}\"}} {total}");
        }
        let _ = writeln!(text, "quorate_batch_seconds_sum{{{labels}}} {}", times.sum.as_secs_f64());
        let _ = writeln!(text, "quorate_batch_seconds_count{{{labels}}} {total}");
    }

    pub(in crate::driver) fn family(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        let common = self.labels.clone();
        let text = self.text_of(name, kind, help);
        for (labels, value) in samples {
            let _ = writeln!(text, "quorate_{name}{{{common}{labels}}} {value}");
        }
    }

    fn text_of(&mut self, name: &str, kind: &str, help: &str) -> &mut String {
        let at = self.families.iter().position(|(known, _)| known == name).unwrap_or_else(|| {
            let head = format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}\n");
            self.families.push((name.to_owned(), head));
            self.families.len() - 1
        });
        &mut self.families[at].1
    }

    pub(in crate::driver) fn into_text(self) -> String {
        self.families.into_iter().map(|(_, text)| text).collect()
    }
}

pub(in crate::driver) fn node_labels(cluster: ClusterId, node: NodeId) -> String {
    format!("cluster=\"{}\",node=\"{}\"", cluster.0, node.0)
}
