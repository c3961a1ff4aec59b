//! Random requests as JSON, valid and invalid, with every field.

use example_support::Random;
use serde_json::{Map, Value, json};

/// Keys in base64: NUL, `a`, `a` NUL, `a/1`, `a/2`, `a0`, `b`, `b/1`, `b/2`, `c`, 0xFF, and 0xFF twice. With more than twelve, etcd's
/// order of keys that a sort finds equal is arbitrary.
const KEYS: [&str; 12] =
    ["AA==", "YQ==", "YQA=", "YS8x", "YS8y", "YTA=", "Yg==", "Yi8x", "Yi8y", "Yw==", "/w==", "//8="];
const VALUES: [&str; 5] = ["", "AA==", "eA==", "eHk=", "eQ=="];
/// No lease ends during a test.
const TTL: u64 = 7200;

pub(crate) struct Requests {
    pub(crate) random: Random,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
}

impl Requests {
    /// A route of the gateway, and a request for it.
    pub(crate) fn any(&mut self) -> (&'static str, Value) {
        match self.random.below(100) {
            0..25 => ("kv/range", self.range(i64::MIN)),
            25..50 => ("kv/put", self.put()),
            50..56 => ("kv/deleterange", self.delete()),
            56..86 => loop {
                let txn = self.txn(0);
                if !may_crash_etcd(&txn) {
                    break ("kv/txn", txn);
                }
            },
            86..91 => {
                let ttl = if self.random.one_in(20) { 9_000_000_001 } else { TTL + self.random.below(3) };
                ("lease/grant", json!({ "ID": self.lease(), "TTL": ttl }))
            }
            91..93 => (self.random.pick(&["lease/revoke", "kv/lease/revoke"]), json!({ "ID": self.lease() })),
            93..96 => ("lease/keepalive", json!({ "ID": self.lease() })),
            96..99 => {
                ("lease/timetolive", json!({ "ID": self.lease().to_string(), "keys": self.random.one_in(2) }))
            }
            _ => ("lease/leases", json!({})),
        }
    }

    pub(crate) fn watch(&mut self) -> Value {
        let filters = self.random.pick(&[&["NOPUT"][..], &["NODELETE"], &["NODELETE", "NOPUT"]]);
        let options = [
            ("start_revision", 60, self.some_revision().max(0).into()),
            ("prev_kv", 50, true.into()),
            ("filters", 25, filters.into()),
            ("watch_id", 20, self.random.below(8).into()),
            ("fragment", 20, true.into()),
        ];
        self.keys_with(50, options)
    }

    /// Mostly recent, and often at or next to an end of the history.
    pub(crate) fn some_revision(&mut self) -> i64 {
        let near = self.random.below(4) as i64 - 1;
        match self.random.below(20) {
            0 => near,
            1..5 => self.compacted + near,
            5..8 => self.revision + near,
            _ => self.revision - self.random.below(30) as i64,
        }
    }

    pub(crate) fn lease(&mut self) -> i64 {
        self.random.pick(&[1, 2, -3, 0x7abc_def0_1234_5678])
    }

    pub(crate) fn value(&mut self) -> &'static str {
        self.random.pick(&VALUES)
    }

    fn range(&mut self, min_revision: i64) -> Value {
        let options = [
            ("limit", 40, (self.random.below(7) as i64 - 1).into()),
            ("revision", 25, self.some_revision().max(min_revision).into()),
            ("sort_order", 35, self.random.pick(&["NONE", "ASCEND", "DESCEND"]).into()),
            ("sort_target", 35, self.random.pick(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]).into()),
            ("serializable", 20, true.into()),
            ("keys_only", 15, true.into()),
            ("countOnly", 10, true.into()),
            ("min_mod_revision", 8, self.some_revision().into()),
            ("max_mod_revision", 8, self.some_revision().into()),
            ("min_create_revision", 8, self.some_revision().into()),
            ("max_create_revision", 8, self.some_revision().into()),
        ];
        self.keys_with(70, options)
    }

    fn put(&mut self) -> Value {
        let keeps_value = self.random.one_in(12);
        let options = [
            ("value", if keeps_value { 10 } else { 100 }, self.value().into()),
            ("ignore_value", 100, keeps_value.into()),
            ("lease", 20, self.lease().into()),
            ("ignore_lease", 8, true.into()),
            ("prev_kv", 50, true.into()),
        ];
        self.keys_with(0, options)
    }

    fn delete(&mut self) -> Value {
        self.keys_with(20, [("prev_kv", 50, true.into())])
    }

    fn compare(&mut self) -> Value {
        let revision = if self.random.one_in(3) { 0 } else { self.some_revision() };
        let (target, field, operand) = match self.random.below(5) {
            0 => ("VERSION", "version", (self.random.below(5) as i64 - 1).into()),
            1 => ("CREATE", "create_revision", revision.into()),
            2 => ("MOD", "mod_revision", revision.into()),
            3 => ("VALUE", "value", self.value().into()),
            _ => ("LEASE", "lease", (self.lease() * self.random.below(2) as i64).into()),
        };
        let result = self.random.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
        self.keys_with(
            20,
            [("target", 100, target.into()), ("result", 100, result.into()), (field, 95, operand)],
        )
    }

    fn txn(&mut self, depth: u64) -> Value {
        if self.random.one_in(300) {
            let list = self.random.pick(&["success", "failure"]);
            let count = 126 + self.random.below(4) as usize;
            return json!({ list: vec![json!({ "request_range": { "key": KEYS[1] } }); count] });
        }
        if depth == 0 && self.random.one_in(500) {
            return json!({ "success": [{}] });
        }
        let compares: Vec<_> = (0..self.random.below(3)).map(|_| self.compare()).collect();
        let [success, failure] =
            [4, 3].map(|most| Vec::from_iter((0..self.random.below(most)).map(|_| self.operation(depth))));
        json!({ "compare": compares, "success": success, "failure": failure })
    }

    fn operation(&mut self, depth: u64) -> Value {
        match self.random.below(if depth < 2 { 10 } else { 9 }) {
            // In a transaction, etcd takes most negative revisions for compacted ones, against its documentation.
            0..4 => json!({ "request_range": self.range(0) }),
            4..8 => json!({ "request_put": self.put() }),
            8 => json!({ "request_delete_range": self.delete() }),
            _ => json!({ "request_txn": self.txn(depth + 1) }),
        }
    }

    /// A key, the end of a range with the probability `ranges`, and each option with its probability, in percent.
    fn keys_with(
        &mut self,
        ranges: u64,
        options: impl IntoIterator<Item = (&'static str, u64, Value)>,
    ) -> Value {
        let mut keys = [self.random.below(12), self.random.below(12)];
        if self.random.percent(85) {
            keys.sort_unstable();
        }
        let [key, end] = keys.map(|at| KEYS[at as usize]);
        let end = if self.random.one_in(4) { KEYS[0] } else { end };
        let fields = [("key", 99, key.into()), ("range_end", ranges, end.into())].into_iter().chain(options);
        let chosen = fields.filter(|(_, percent, _)| self.random.percent(*percent));
        Map::from_iter(chosen.map(|(name, _, value)| (name.to_owned(), value))).into()
    }
}

/// A deletion without an upper bound may share a transaction with a put of one of its keys. etcd 3.5.16 can crash then: at once if
/// the put retains the old value or lease, or else in a read after a compaction.
fn may_crash_etcd(txn: &Value) -> bool {
    let text = txn.to_string();
    let mut deletions = text.split("request_delete_range").skip(1).filter_map(|rest| rest.split('}').next());
    text.contains("request_put") && deletions.any(|fields| fields.contains(r#""range_end":"AA==""#))
}
