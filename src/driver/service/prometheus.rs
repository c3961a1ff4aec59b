//! The health of a node in the text format of Prometheus.

use core::fmt::{Display, Write};
use core::time::Duration;

use super::{Condition, Health, MemberHealth};
use crate::driver::runtime::metrics::BUCKET_MICROS;

impl Health {
    /// The text for a `/metrics` route, with the content type `text/plain; version=0.0.4`.
    ///
    /// Each sample has the labels `cluster` and `node`, on a host also `group`, and those about a member also `member`. Unknown
    /// values are left out. The [counters](Self::metrics) follow as `quorate_<name>_total`, and the time to write and sync a batch
    /// as the histogram `quorate_batch_seconds`. These belong to the whole host, and have no `group`.
    ///
    /// If your targets have the labels `cluster` and `node` too, Prometheus renames those of the samples to `exported_cluster` and
    /// `exported_node`, unless you set `honor_labels`.
    #[must_use]
    pub fn to_prometheus(&self) -> String {
        Self::all_to_prometheus([self])
    }

    /// One page for the groups of one [`Host`](super::Host). Their own pages cannot be joined, because a page must describe each
    /// metric once.
    #[must_use]
    pub fn all_to_prometheus<'a>(groups: impl IntoIterator<Item = &'a Self>) -> String {
        let mut page = Page::default();
        let mut last = None;
        for group in groups {
            group.add_gauges(&mut page);
            group.add_members(&mut page);
            last = Some(group);
        }
        if let Some(any) = last {
            any.add_counters(&mut page);
        }
        page.into_text()
    }

    fn add_gauges(&self, page: &mut Page) {
        let group = self.group.map(|group| format!(",group=\"{}\"", group.0));
        page.labels = self.node_labels() + &group.unwrap_or_default();
        let status = &self.status;
        let progress = match self.condition {
            Condition::Loading(it)
            | Condition::Receiving(it)
            | Condition::Fetching(it)
            | Condition::CatchingUp(it) => Some(it),
            _ => None,
        };
        let condition = format!(",condition=\"{}\"", self.condition.name());
        page.family("condition", "gauge", "What the node does, or waits for.", [(condition, 1)]);
        let gauges = [
            ("ready", "Whether the node is ready.", Some(self.is_ready().into())),
            ("live", "Whether the node runs, and does not hang.", Some(self.is_live().into())),
            ("damaged_entries", "The entries that the disk cannot read.", Some(self.damage.len() as u64)),
            ("progress_done", "The finished part of loading or catching up.", progress.map(|it| it.done)),
            ("progress_goal", "The whole of loading or catching up.", progress.and_then(|it| it.total)),
            ("has_leader", "Whether the node knows a leader.", Some(status.leader.is_some().into())),
            ("is_leader", "Whether the node leads.", Some((status.leader == Some(self.node)).into())),
            ("leader", "The id of the leader.", status.leader.map(|leader| leader.0)),
            ("term", "The current term.", Some(status.term.0)),
            ("commit_index", "The last committed index.", Some(self.commit.0)),
            ("applied_index", "The last applied index.", Some(status.applied.index.0)),
            ("snapshot_index", "The last index of the snapshot.", Some(status.snapshot.0)),
            ("sessions", "The open sessions.", Some(status.sessions as u64)),
            ("pending_requests", "The unanswered requests.", Some(status.pending as u64)),
            (
                "diverged",
                "Whether the state has differed from that of other replicas, and may be wrong.",
                Some(status.diverged.is_some().into()),
            ),
            ("room_bytes", "The bytes of commands that the quota still admits.", self.room_bytes),
            (
                "certificate_expiry_timestamp_seconds",
                "When the first certificate of the node's chain expires, in Unix time.",
                self.certificate_expiry,
            ),
            (
                "certificate_expiry_seconds",
                "The older name of quorate_certificate_expiry_timestamp_seconds.",
                self.certificate_expiry,
            ),
        ];
        for (name, help, value) in gauges {
            page.family(name, "gauge", help, value.map(|value| (String::new(), value)));
        }
    }

    fn add_members(&self, page: &mut Page) {
        let is_live = self.of_members(|member| member.is_live.map(u8::from));
        page.family("member_live", "gauge", "Whether the member has sent a message recently.", is_live);
        let lag = self.of_members(|member| member.lag);
        page.family("member_lag_entries", "gauge", "The entries that the member lacks.", lag);
        let silence = self.of_members(|member| member.last_contact.map(|silence| silence.as_secs_f64()));
        page.family("member_last_contact_seconds", "gauge", "The time since its last message.", silence);
    }

    fn add_counters(&self, page: &mut Page) {
        page.labels = self.node_labels();
        for (name, count) in self.metrics.counters() {
            page.family(
                &format!("{name}_total"),
                "counter",
                "See driver::Metrics.",
                [(String::new(), count)],
            );
        }
        let labels = self.node_labels();
        let text = page.text_of("batch_seconds", "histogram", "The time to write and sync a batch.");
        let bounds = BUCKET_MICROS.map(|micros| Duration::from_micros(micros).as_secs_f64().to_string());
        let times = self.metrics.batch_times;
        let mut total = 0;
        for (bound, count) in bounds.iter().map(String::as_str).chain(["+Inf"]).zip(times.counts) {
            total += count;
            let _ = writeln!(text, "quorate_batch_seconds_bucket{{{labels},le=\"{bound}\"}} {total}");
        }
        let _ = writeln!(text, "quorate_batch_seconds_sum{{{labels}}} {}", times.sum.as_secs_f64());
        let _ = writeln!(text, "quorate_batch_seconds_count{{{labels}}} {total}");
    }

    /// An adapter's own samples, with the same labels: the name, help and value of each. A counter's name ends with `_total`.
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn samples(&self, samples: &[(&str, &str, Option<u64>)]) -> String {
        let mut page = Page { labels: self.node_labels(), ..Page::default() };
        for (name, help, value) in samples {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            page.family(name, kind, help, value.map(|value| (String::new(), value)));
        }
        page.into_text()
    }

    /// One further metric, whose samples have labels with texts of the application.
    #[cfg(feature = "saga")]
    pub(in crate::driver) fn labelled_samples<'a, const N: usize>(
        &self,
        name: &str,
        help: &str,
        samples: impl Iterator<Item = ([(&'a str, &'a str); N], u64)>,
    ) -> String {
        let label = |(name, text): (&str, &str)| {
            format!(",{name}=\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
        };
        let mut page = Page { labels: self.node_labels(), ..Page::default() };
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        page.family(name, kind, help, samples.map(|(labels, value)| (labels.map(label).concat(), value)));
        page.into_text()
    }

    fn node_labels(&self) -> String {
        format!("cluster=\"{}\",node=\"{}\"", self.cluster.0, self.node.0)
    }

    fn of_members<T>(&self, value: fn(&MemberHealth) -> Option<T>) -> impl Iterator<Item = (String, T)> {
        self.members.iter().filter_map(move |it| Some((format!(",member=\"{}\"", it.node.0), value(it)?)))
    }
}

/// It escapes no label.
#[derive(Default)]
struct Page {
    /// The name and the lines of each metric.
    families: Vec<(String, String)>,
    /// Those of the next samples.
    labels: String,
}

impl Page {
    fn family(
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

    fn into_text(self) -> String {
        self.families.into_iter().map(|(_, text)| text).collect()
    }
}
