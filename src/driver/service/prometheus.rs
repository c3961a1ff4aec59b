//! The health of a node in the text format of Prometheus.

use core::fmt::{Display, Write};

use super::{Condition, Health, MemberHealth};

impl Health {
    /// The text for a `/metrics` route, with the content type `text/plain; version=0.0.4`.
    ///
    /// Each sample has the labels `cluster` and `node`, and those about a member also `member`. Unknown values are left out. The
    /// [counters](Self::metrics) follow as `quorate_<name>_total`.
    #[must_use]
    pub fn to_prometheus(&self) -> String {
        let mut page = self.empty_page();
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
                "Whether the state has differed from a leader's.",
                Some(status.diverged.is_some().into()),
            ),
            ("room_bytes", "The bytes of commands that the quota still admits.", self.room_bytes),
            (
                "certificate_expiry_seconds",
                "When the node's certificate expires, in Unix time.",
                self.certificate_expiry,
            ),
        ];
        for (name, help, value) in gauges {
            page.family(name, "gauge", help, value.map(|value| (String::new(), value)));
        }
        let is_live = self.of_members(|member| member.is_live.map(u8::from));
        page.family("member_live", "gauge", "Whether the member has sent a message recently.", is_live);
        let lag = self.of_members(|member| member.lag);
        page.family("member_lag_entries", "gauge", "The entries that the member lacks.", lag);
        let silence = self.of_members(|member| member.last_contact.map(|silence| silence.as_secs_f64()));
        page.family("member_last_contact_seconds", "gauge", "The time since its last message.", silence);
        for (name, count) in self.metrics.counters() {
            page.family(
                &format!("{name}_total"),
                "counter",
                "See driver::Metrics.",
                [(String::new(), count)],
            );
        }
        page.text
    }

    /// An adapter's own samples, with the same labels: the name, help and value of each. A counter's name ends with `_total`.
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn samples(&self, samples: &[(&str, &str, Option<u64>)]) -> String {
        let mut page = self.empty_page();
        for (name, help, value) in samples {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            page.family(name, kind, help, value.map(|value| (String::new(), value)));
        }
        page.text
    }

    fn empty_page(&self) -> Page {
        let labels = format!("cluster=\"{}\",node=\"{}\"", self.cluster.0, self.node.0);
        Page { text: String::new(), labels }
    }

    fn of_members<T>(&self, value: fn(&MemberHealth) -> Option<T>) -> impl Iterator<Item = (String, T)> {
        self.members.iter().filter_map(move |it| Some((format!(",member=\"{}\"", it.node.0), value(it)?)))
    }
}

/// No label contains text of the application, so nothing needs escaping.
struct Page {
    text: String,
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
        let _ = writeln!(self.text, "# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}");
        for (labels, value) in samples {
            let _ = writeln!(self.text, "quorate_{name}{{{}{labels}}} {value}", self.labels);
        }
    }
}
