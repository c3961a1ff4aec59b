//! The health of a node in the text format of Prometheus.

use super::{Condition, Health, MemberHealth};
use crate::driver::adapter::prometheus::{Page, node_labels};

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
            group.add_failures(&mut page);
            group.add_certificates(&mut page);
            group.add_members(&mut page);
            last = Some(group);
        }
        if let Some(any) = last {
            page.labels = node_labels(any.cluster, any.node);
            page.add_counters(&any.metrics);
        }
        page.into_text()
    }

    fn add_gauges(&self, page: &mut Page) {
        let group = self.group.map(|group| format!(",group=\"{}\"", group.0));
        page.labels = node_labels(self.cluster, self.node) + &group.unwrap_or_default();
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
        page.add_probes(self.is_ready(), self.is_live());
        let gauges = [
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
        ];
        for (name, help, value) in gauges {
            page.family(name, "gauge", help, value.map(|value| (String::new(), value)));
        }
    }

    fn add_failures(&self, page: &mut Page) {
        let counts =
            self.failed_requests.iter().map(|(cause, count)| (format!(",cause=\"{cause}\""), *count));
        page.family(
            "requests_failed_total",
            "counter",
            "The requests that have failed at this node.",
            counts,
        );
    }

    fn add_certificates(&self, page: &mut Page) {
        let is_refused = self.tls_refusal.is_some();
        let has_tls = is_refused || self.certificate_expiry.is_some();
        let gauges = [
            (
                "tls_files_refused",
                "Whether the TLS files on the disk are refused, so that the old authorities stay trusted.",
                has_tls.then_some(u64::from(is_refused)),
            ),
            (
                "certificate_expiry_timestamp_seconds",
                "When the first certificate of the node's chain expires, in Unix time.",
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

    /// Formats an adapter's own metrics with this node's labels. Each tuple is a name, a help text and a
    /// value. A name that ends in `_total` is a counter, and any other a gauge.
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn samples(&self, samples: &[(&str, &str, Option<u64>)]) -> String {
        let mut page = Page::of_node(self.cluster, self.node);
        for (name, help, value) in samples {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            page.family(name, kind, help, value.map(|value| (String::new(), value)));
        }
        page.into_text()
    }

    /// Formats one metric whose samples have additional labels. Their values come from the application, so we
    /// escape them.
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
        let mut page = Page::of_node(self.cluster, self.node);
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        page.family(name, kind, help, samples.map(|(labels, value)| (labels.map(label).concat(), value)));
        page.into_text()
    }

    fn of_members<T>(&self, value: fn(&MemberHealth) -> Option<T>) -> impl Iterator<Item = (String, T)> {
        self.members.iter().filter_map(move |it| Some((format!(",member=\"{}\"", it.node.0), value(it)?)))
    }
}
