//! The clients of a replicated table, and the judgement of all that they were told.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use quorate::driver::service::Session;
use quorate::raft::Index;
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{DatabaseFiles, Fault, Sim, SimNode, SimNodes};

use super::fixture::{HOME, Node};
use super::table::Row;

const THINKING: Duration = Duration::from_millis(500);
/// After the faults, each node serves within this time.
const RECOVERY: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Told {
    /// Without an index, if the node has not retained the response.
    Applied(Option<Index>),
    NotApplied,
    Unknown,
}

pub struct Clients {
    sim: Sim,
    nodes: SimNodes<Node>,
    /// By value. Values are random, so each belongs to one command.
    writes: RefCell<BTreeMap<u64, Told>>,
    /// The longest table that any read has returned.
    longest: RefCell<Vec<Row>>,
}

/// Requests.
impl Clients {
    /// The table must begin with exactly the `inherited` rows.
    pub fn new(sim: Sim, nodes: &SimNodes<Node>, inherited: Vec<Row>) -> Self {
        let writes = inherited.iter().map(|row| (row.value, Told::Applied(Some(row.index)))).collect();
        Self { sim, nodes: nodes.clone(), writes: RefCell::new(writes), longest: RefCell::new(inherited) }
    }

    /// Runs one client while the faults continue.
    pub async fn run(&self) {
        let session = self.nodes.retry(async |Node(service)| service.open_session().await).await;
        while self.sim.faults_continue() {
            let node = self.nodes.any();
            match self.sim.random(0..8) {
                0 => _ = node.call(async |node| self.read(node).await.map(drop)).await,
                1 => _ = node.call(async |node| self.read_local(node).await).await,
                2..5 => self.write_once(&session).await,
                _ => _ = node.call(async |node| self.write(node).await).await,
            }
            self.sim.delay(THINKING).await;
        }
    }

    pub async fn write(&self, Node(service): &Node) -> Result<(), Error> {
        let value = self.begin_write();
        let result = service.write(value).await;
        let told = match result {
            Ok(index) => Told::Applied(Some(index)),
            Err(Error::Unknown(Cause::ResponseNotRetained)) => Told::Applied(None),
            Err(Error::NotApplied(_)) => Told::NotApplied,
            Err(_) => Told::Unknown,
        };
        self.writes.borrow_mut().insert(value, told);
        result.map(drop)
    }

    /// Repeats one numbered command at random nodes, sometimes also after its success.
    async fn write_once(&self, session: &Session) {
        let value = self.begin_write();
        let command = session.command();
        let attempt = async |Node(service): &Node| match service.write_once(command.number(), value).await {
            Err(Error::Unknown(Cause::ResponseNotRetained)) => Ok(None),
            result => result.map(Some),
        };
        let index = self.nodes.retry(&attempt).await;
        self.writes.borrow_mut().insert(value, Told::Applied(index));
        if self.sim.one_in(3) {
            let again = self.nodes.retry(&attempt).await;
            assert!(
                index.is_none() || again.is_none() || index == again,
                "a repetition has another response"
            );
        }
    }

    fn begin_write(&self) -> u64 {
        let value = self.sim.random(0..u64::MAX);
        self.writes.borrow_mut().insert(value, Told::Unknown);
        value
    }

    /// The values of the writes that are known to have run.
    pub fn acknowledged(&self) -> Vec<u64> {
        let writes = self.writes.borrow();
        writes.iter().filter(|(_, told)| matches!(told, Told::Applied(_))).map(|(value, _)| *value).collect()
    }

    /// A linearizable read has each write that was acknowledged before it, and each row that was read.
    async fn read(&self, Node(service): &Node) -> Result<Vec<Row>, Error> {
        let acknowledged = self.acknowledged();
        let known = self.longest.borrow().len();
        let rows = service.reader().await?.rows();
        assert!(rows.len() >= known, "a read has {} of {known} rows", rows.len());
        assert_contains(&rows, acknowledged);
        self.observe(&rows);
        Ok(rows)
    }

    async fn read_local(&self, Node(service): &Node) -> Result<(), Error> {
        self.observe(&service.local_reader().await?.rows());
        Ok(())
    }
}

/// Judgements.
impl Clients {
    /// Even a stale read returns only committed rows.
    fn observe(&self, rows: &[Row]) {
        let mut longest = self.longest.borrow_mut();
        let conflict = longest.iter().zip(rows).find(|(known, read)| known != read);
        assert_eq!(conflict, None, "two reads contradict each other");
        if rows.len() > longest.len() {
            *longest = rows.to_vec();
        }
    }

    /// Checks that each node works again, and that no client was told a falsehood. Returns the final rows.
    pub async fn judge(&self, files: DatabaseFiles) -> Vec<Row> {
        // A start would delete temporary directories, so these come first.
        for node in self.nodes.all() {
            self.eventually(&node, async |node| self.write(node).await).await;
            let is_tidy = async |_: &Node| match &files.list(Path::new(HOME)).unwrap()[..] {
                [database, lock] if database.parse::<u64>().is_ok() && lock == "lock" => Ok(()),
                names => Err(format!("{HOME} has {names:?}")),
            };
            self.eventually(&node, is_tidy).await;
        }

        // From here on, the rows are those of the files.
        self.sim.inject(Fault::Blackout);
        self.sim.heal(Fault::Blackout);
        // A forward that has timed out can arrive after a write at another node, but not after a later one of its own node.
        for node in self.nodes.all() {
            self.eventually(&node, async |node| self.write(node).await).await;
        }
        let mut tables = Vec::new();
        for node in self.nodes.all() {
            tables.push(self.eventually(&node, async |node| self.read(node).await).await);
        }
        let rows = self.longest.take();
        assert!(tables.iter().all(|table| *table == rows), "the databases differ");
        self.judge_writes(&rows);
        rows
    }

    fn judge_writes(&self, rows: &[Row]) {
        let mut writes = self.writes.take();
        for row in rows {
            match writes.remove(&row.value) {
                Some(Told::Applied(Some(index))) => {
                    assert_eq!(index, row.index, "a write has a wrong response");
                }
                Some(Told::Applied(None) | Told::Unknown) => {}
                Some(Told::NotApplied) => panic!("{row:?} has run after NotApplied"),
                None => panic!("{row:?} has run twice, or was written elsewhere"),
            }
        }
        writes.retain(|_, told| matches!(told, Told::Applied(_)));
        assert!(writes.is_empty(), "acknowledged writes are lost: {writes:?}");
    }

    async fn eventually<T: Debug, E: Debug>(
        &self,
        node: &SimNode<Node>,
        call: impl AsyncFn(&Node) -> Result<T, E>,
    ) -> T {
        let deadline = self.sim.now() + RECOVERY;
        loop {
            match node.call(&call).await {
                Ok(Ok(result)) => return result,
                failure => assert!(self.sim.now() < deadline, "{node:?} does not recover: {failure:?}"),
            }
            self.sim.sleep(POLL).await;
        }
    }
}

#[track_caller]
pub fn assert_contains(rows: &[Row], mut acknowledged: Vec<u64>) {
    let mut values: Vec<_> = rows.iter().map(|row| row.value).collect();
    values.sort_unstable();
    acknowledged.retain(|value| values.binary_search(value).is_err());
    assert!(acknowledged.is_empty(), "acknowledged writes are missing: {acknowledged:?}");
}
