//! Keys are linearizable, each write runs at most once, and watches have no silent gap.
//!
//! Each write also puts a receipt under a key of its own. The revisions of the receipts give the order of all writes, including those
//! with an unknown outcome. A replay in that order must explain each result, so the check needs no search.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use quorate::coordination::keyspace::{
    Compare, Delete, Found, Get, KeyRange, KeyValue, KeyspaceError, Put, Revision, Txn,
};
use quorate::driver::coordination::{CoordinationError, KeyspaceNode};
use quorate::replicated::Error;
use quorate::testing::simulation::{Down, Sim, Simulation};

use super::fixture::{
    Cluster, MOMENT, Node, PATIENCE, SECOND, assert_margins, cluster, has_short_history, in_time,
};

const KEYS: [&str; 3] = ["key/a", "key/b", "key/c"];
const CLIENTS: usize = 4;
const WATCHERS: usize = 4;
/// More requests than the tiny limits admit at once.
const BURST: usize = 8;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_keys_and_watches() {
    let rare = [
        "write: unknown",
        "write: not applied",
        "write: ran unacknowledged",
        "swap: lost",
        "watch: page",
        "watch: compacted",
    ];
    Simulation::new(0..24).must_reach(rare).run(async |sim| {
        let run = Run { sim, nodes: cluster(sim).await, history: History::default(), end: Cell::default() };
        sim.concurrently(1 + WATCHERS, async |role| match role {
            0 => run.run_clients().await,
            1 => in_time(sim, "the watch has the last write", run.watch(KEYS[0].into())).await,
            2 => in_time(sim, "the idle watch is current", run.watch_in_vain()).await,
            _ => in_time(sim, "the watch has the last write", run.watch(KeyRange::prefix("key/"))).await,
        })
        .await;
        assert_margins(sim, &run.nodes).await;
        let receipts = run.nodes.retry(async |node| node.range(Get::prefix("receipt/")).await).await;
        let changes = run.history.replay(sim, receipts.entries);
        run.history.check_reads(&changes);
        run.history.check_pages(&changes);
    });
}

struct Run {
    sim: Sim,
    nodes: Cluster,
    history: History,
    /// The watches end once they have passed this revision.
    end: Cell<Option<Revision>>,
}

#[derive(Default)]
struct History {
    /// The highest revision that a call has returned.
    latest: Cell<Revision>,
    writes: RefCell<Vec<Write>>,
    reads: RefCell<Vec<(KeyRange, Found)>>,
    pages: RefCell<Vec<Page>>,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    key: &'static str,
    kind: Kind,
    began_after: Revision,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Put,
    Delete,
    /// A put, if the key was last modified at this revision.
    Swap(Revision),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Applied { revision: Revision, succeeded: bool },
    NotApplied,
    Unknown,
}

/// A watch has reported that these are all changes of the keys in these revisions.
struct Page {
    keys: KeyRange,
    revisions: Range<Revision>,
    changes: Vec<Change>,
}

/// A deletion has an empty value.
#[derive(Debug, PartialEq)]
struct Change {
    revision: Revision,
    key: String,
    value: String,
}

impl Change {
    fn of(entry: &KeyValue) -> Self {
        let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
        Self { revision: entry.mod_revision(), key: text(entry.key()), value: text(entry.value()) }
    }
}

impl Run {
    async fn run_clients(&self) {
        let sim = self.sim;
        let client = async |_| {
            while sim.faults_continue() {
                let node = self.nodes.any();
                let requests = if sim.one_in(12) { BURST } else { 1 };
                sim.concurrently(requests, async |_| self.request(&node).await).await;
                sim.delay(2 * SECOND).await;
            }
        };
        sim.with_faults(sim.concurrently(CLIENTS, client)).await;
        self.end.set(Some(self.history.latest.get().next()));
        while !matches!(self.write(&self.nodes.any(), KEYS[0], Kind::Put).await, Verdict::Applied { .. }) {}
    }

    async fn request(&self, node: &Node) {
        let key = KEYS[usize::try_from(self.sim.random(0..KEYS.len() as u64)).unwrap()];
        match self.sim.random(0..6) {
            0 => _ = self.read(node, KeyRange::prefix("key/")).await,
            1 => _ = self.write(node, key, Kind::Delete).await,
            2 | 3 => _ = self.write(node, key, Kind::Put).await,
            _ => {
                if let Some(entry) = self.read(node, key.into()).await.and_then(|mut it| it.entries.pop()) {
                    self.write(node, key, Kind::Swap(entry.mod_revision())).await;
                }
            }
        }
    }

    async fn read(&self, node: &Node, keys: KeyRange) -> Option<Found> {
        let latest = self.history.latest.get();
        let found = node.call(async |node| node.range(Get::new(keys.clone())).await).await.ok()?.ok()?;
        assert!(found.revision >= latest, "a stale read has {} after {latest}", found.revision);
        self.history.observe(found.revision);
        self.history.reads.borrow_mut().push((keys, found.clone()));
        Some(found)
    }

    async fn write(&self, node: &Node, key: &'static str, kind: Kind) -> Verdict {
        let Self { sim, history, .. } = self;
        let number = history.writes.borrow().len();
        let write = Write { key, kind, began_after: history.latest.get(), verdict: Verdict::Unknown };
        history.writes.borrow_mut().push(write);

        let receipt = Put::new(format!("receipt/{number}"), "");
        let txn = Txn::new().then(receipt.clone()).otherwise(receipt);
        let put = Put::new(key, number.to_string());
        let txn = match kind {
            Kind::Put => txn.then(put),
            Kind::Delete => txn.then(Delete::new(key)),
            Kind::Swap(revision) => txn.when(Compare::modified_at(key, revision)).then(put),
        };
        // Some callers cancel their write.
        let timeout = if sim.one_in(10) { MOMENT / 100 } else { PATIENCE };
        let verdict = match node.call(async |node| sim.timeout(timeout, node.txn(txn)).await).await {
            Ok(Some(Ok(outcome))) => {
                history.observe(outcome.revision);
                Verdict::Applied { revision: outcome.revision, succeeded: outcome.succeeded }
            }
            Ok(Some(Err(CoordinationError::Unavailable(Error::NotApplied(_))))) => {
                sim.count("write: not applied");
                Verdict::NotApplied
            }
            Ok(Some(Err(CoordinationError::Unavailable(Error::Unknown(_))))) => {
                sim.count("write: unknown");
                Verdict::Unknown
            }
            Ok(Some(Err(error))) => panic!("a valid write is refused: {error}"),
            Err(Down::NotRunning) => Verdict::NotApplied,
            Ok(None) | Err(_) => Verdict::Unknown,
        };
        history.writes.borrow_mut()[number].verdict = verdict;
        verdict
    }

    /// Follows the keys at one node after another, and lists them again after a compaction.
    async fn watch(&self, keys: KeyRange) {
        let mut cursor = Revision(1);
        while self.continues_at(cursor) {
            let node = self.nodes.any();
            match node.call(async |node| self.follow(node, &keys, &mut cursor).await).await {
                Ok(Err(CoordinationError::Refused(KeyspaceError::Compacted { .. }))) => {
                    assert!(
                        has_short_history(self.sim),
                        "a watch skips changes that the history has room for"
                    );
                    self.sim.count("watch: compacted");
                    cursor = self.read(&node, keys.clone()).await.map_or(cursor, |it| it.revision.next());
                }
                Ok(Err(CoordinationError::Refused(error))) => panic!("a valid watch is refused: {error}"),
                _ => self.sim.delay(SECOND).await,
            }
        }
    }

    /// Watches a key that nobody writes. Only a snapshot from the leader may end that watch.
    async fn watch_in_vain(&self) {
        let follow = async |node: &KeyspaceNode| {
            let snapshots = async || node.service().status().await.map(|status| status.snapshots_restored);
            let before = snapshots().await?;
            let mut watch = node.watch("idle").await?;
            let mut has_begun = false;
            while watch.progress().is_none_or(|progress| self.continues_at(progress.next())) {
                has_begun |= watch.progress().is_some();
                if let Some(result) = self.sim.timeout(SECOND, watch.next()).await {
                    let error = result.unwrap_err();
                    if has_begun && matches!(error, CoordinationError::Refused(_)) {
                        assert!(snapshots().await? > before, "an idle watch has ended: {error}");
                    }
                    return Err(error);
                }
            }
            Ok(())
        };
        while self.nodes.any().call(&follow).await != Ok(Ok(())) {
            self.sim.delay(SECOND).await;
        }
    }

    async fn follow(
        &self,
        node: &KeyspaceNode,
        keys: &KeyRange,
        cursor: &mut Revision,
    ) -> Result<(), CoordinationError> {
        let mut watch = node.watch_from(keys.clone(), *cursor);
        while self.continues_at(*cursor) && !self.sim.one_in(30) {
            let record = |next, changes| {
                let page = Page { keys: keys.clone(), revisions: *cursor..next, changes };
                self.history.pages.borrow_mut().push(page);
            };
            if let Some(progress) = watch.progress() {
                record(progress.next(), Vec::new());
            }
            let page = watch.next().await?;
            self.sim.count("watch: page");
            record(page.next, page.events.iter().map(|event| Change::of(&event.entry)).collect());
            *cursor = page.next;
            if self.sim.one_in(10) {
                self.sim.delay(2 * SECOND).await;
            }
        }
        Ok(())
    }

    fn continues_at(&self, cursor: Revision) -> bool {
        self.end.get().is_none_or(|end| cursor <= end)
    }
}

impl History {
    fn observe(&self, revision: Revision) {
        self.latest.set(self.latest.get().max(revision));
    }

    /// Checks each verdict, and returns all changes in order.
    fn replay(&self, sim: Sim, mut receipts: Vec<KeyValue>) -> Vec<Change> {
        receipts.sort_by_key(KeyValue::mod_revision);
        for receipt in &receipts {
            assert!(receipt.version() == 1, "a write has run twice: {receipt:?}");
        }
        let mut writes: BTreeMap<_, _> = self.writes.take().into_iter().enumerate().collect();
        let mut changes = Vec::new();
        for Change { revision, key, .. } in receipts.iter().map(Change::of) {
            let number: usize = key.strip_prefix("receipt/").unwrap().parse().unwrap();
            let write = writes.remove(&number).unwrap();
            assert!(revision > write.began_after, "{write:?} has run before its call, at {revision}");
            let modified = version_at(&changes, write.key, revision).map(|change| change.revision);
            let succeeded = !matches!(write.kind, Kind::Swap(expected) if modified != Some(expected));
            if write.verdict == Verdict::Unknown {
                sim.count("write: ran unacknowledged");
            } else {
                assert_eq!(
                    write.verdict,
                    Verdict::Applied { revision, succeeded },
                    "{write:?} has a false verdict"
                );
            }
            let change = |value| Change { revision, key: write.key.to_owned(), value };
            match write.kind {
                Kind::Delete => changes.extend(modified.map(|_| change(String::new()))),
                _ if succeeded => changes.push(change(number.to_string())),
                _ => sim.count("swap: lost"),
            }
        }
        for write in writes.values() {
            assert!(
                !matches!(write.verdict, Verdict::Applied { .. }),
                "an acknowledged write is lost: {write:?}"
            );
        }
        changes
    }

    fn check_reads(&self, changes: &[Change]) {
        for (keys, found) in self.reads.take() {
            let read = KEYS.iter().filter(|key| keys.contains(key.as_bytes()));
            let expected = read.filter_map(|key| version_at(changes, key, found.revision));
            let entries: Vec<_> = found.entries.iter().map(Change::of).collect();
            assert!(expected.eq(&entries), "no state explains {found:?}");
        }
    }

    fn check_pages(&self, all: &[Change]) {
        for Page { keys, revisions, changes } in self.pages.take() {
            let is_watched =
                |it: &&Change| revisions.contains(&it.revision) && keys.contains(it.key.as_bytes());
            let expected = all.iter().filter(is_watched);
            assert!(expected.eq(&changes), "a watch has a gap or a repeat in {revisions:?}: {changes:?}");
        }
    }
}

/// The put that gave `key` its value at `revision`.
fn version_at<'a>(changes: &'a [Change], key: &str, revision: Revision) -> Option<&'a Change> {
    let last = changes.iter().rfind(|change| change.revision <= revision && change.key == key);
    last.filter(|change| !change.value.is_empty())
}
