//! Unreliable databases that outlive all nodes, and check the promises of `Resource` at each call.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Resource, ResourceError, TxId, Vote};
use quorate::testing::simulation::Sim;

const USUAL_LATENCY: Duration = Duration::from_millis(20);
pub const LONGEST_LATENCY: Duration = Duration::from_secs(3);
/// During the faults, one in this many ways to or from a database is slow. Failures and other votes than yes are as rare.
const RARITY: u64 = 25;

/// The work of a branch is the number of its transfer.
pub type Transfer = u64;

/// All databases of a run.
#[derive(Clone)]
pub struct Databases {
    sim: Sim,
    branches: Arc<Mutex<BTreeMap<String, Branch>>>,
}

#[derive(Clone, Debug)]
pub struct Branch {
    pub database: &'static str,
    pub transfer: Transfer,
    pub tx: TxId,
    pub state: State,
    pub commits: usize,
    is_called: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// A part of the work may exist, which no scan lists.
    Begun,
    /// It is prepared from this time on, but its caller has no vote.
    PreparedAt(Duration),
    Voted(Vote),
    Committed,
    Aborted,
}

impl Databases {
    pub fn new(sim: Sim) -> Self {
        Self { sim, branches: Arc::default() }
    }

    pub fn get(&self, name: &'static str) -> Database {
        Database {
            name,
            all: self.clone(),
            max_prepared: self.sim.vary("max_prepared", None, &[Some(6)]),
            max_concurrent_prepares: self.sim.vary("max_concurrent_prepares", None, &[Some(2), Some(4)]),
        }
    }

    pub fn branches_of(&self, transfer: Transfer) -> Vec<Branch> {
        self.branches().values().filter(|branch| branch.transfer == transfer).cloned().collect()
    }

    /// A branch that still needs a commit or an abort.
    pub fn unfinished(&self) -> Option<Branch> {
        let is_open = |state| matches!(state, State::Begun | State::PreparedAt(_) | State::Voted(Vote::Yes));
        self.branches().values().find(|branch| is_open(branch.state)).cloned()
    }

    fn branches(&self) -> MutexGuard<'_, BTreeMap<String, Branch>> {
        self.branches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn misbehaves(&self) -> bool {
        self.sim.faults_continue() && self.sim.one_in(RARITY)
    }

    /// The way of a request to a database, or that of its reply.
    async fn travel(&self) -> Result<(), ResourceError> {
        self.sim.delay(if self.misbehaves() { LONGEST_LATENCY } else { USUAL_LATENCY }).await;
        match self.misbehaves().then(|| self.sim.random(0..4)) {
            None => Ok(()),
            // Unlike `panic!`, this does not fail the run.
            Some(0) => resume_unwind(Box::new("on purpose")),
            Some(_) => Err("the connection broke".into()),
        }
    }

    fn call(&self, id: &BranchId) -> Call<'_> {
        let call = Call { all: self, id: id.to_string() };
        call.edit(|branch| {
            assert!(!branch.is_called || id.is_shared(), "two calls overlap: {branch:?}");
            if branch.is_called {
                self.sim.count("two leaders call for one branch");
            }
            branch.is_called = true;
        });
        call
    }
}

/// A call in progress.
struct Call<'a> {
    all: &'a Databases,
    id: String,
}

impl Call<'_> {
    /// Returns false if no prepare has named the branch.
    fn edit(&self, edit: impl FnOnce(&mut Branch)) -> bool {
        self.all.branches().get_mut(&self.id).map(edit).is_some()
    }

    fn set(&self, state: State) {
        self.edit(|branch| branch.state = state);
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.edit(|branch| branch.is_called = false);
    }
}

pub struct Database {
    name: &'static str,
    all: Databases,
    max_prepared: Option<usize>,
    max_concurrent_prepares: Option<usize>,
}

/// Two of three transfers have receipts.
fn receipt(id: &BranchId, transfer: Transfer) -> Option<String> {
    (!transfer.is_multiple_of(3)).then(|| id.to_string())
}

impl Resource<Transfer> for Database {
    async fn prepare(&self, id: &BranchId, &transfer: &Transfer) -> Result<Vote, ResourceError> {
        let Self { name: database, all, .. } = self;
        let branch =
            Branch { database, transfer, tx: id.tx(), state: State::Begun, commits: 0, is_called: false };
        let is_repeated = all.branches_of(transfer).iter().any(|it| it.database == *database);
        assert!(!is_repeated, "a transfer runs twice: {branch:?}");
        receipt(id, transfer).inspect(|line| id.add_receipt(line));
        let earlier = all.branches().insert(id.to_string(), branch);
        assert!(earlier.is_none(), "an id is prepared twice: {earlier:?}");
        let call = all.call(id);
        all.travel().await?;
        if all.misbehaves() {
            call.set(State::PreparedAt(all.sim.now() + LONGEST_LATENCY));
            return Err("the client has given up, but the server continues".into());
        }
        let vote = [Vote::No, Vote::ReadOnly].into_iter().find(|_| all.misbehaves()).unwrap_or(Vote::Yes);
        if vote == Vote::Yes {
            call.set(State::PreparedAt(all.sim.now()));
        }
        all.travel().await?;
        // Another leader may have aborted the branch while the reply was on its way.
        call.edit(|branch| {
            if branch.state != State::Aborted {
                branch.state = State::Voted(vote);
            }
        });
        Ok(vote)
    }

    async fn commit(&self, id: &BranchId, transfer: &Transfer) -> Result<(), ResourceError> {
        let call = self.all.call(id);
        assert!(call.edit(|branch| branch.commits += 1), "{id} commits without a prepare");
        assert!(id.receipts().eq(receipt(id, *transfer).as_deref()), "{id} lacks its receipt");
        self.all.travel().await?;
        call.edit(|branch| {
            assert_eq!((self.name, *transfer), (branch.database, branch.transfer), "the work of {id}");
            match branch.state {
                State::Voted(Vote::Yes) => branch.state = State::Committed,
                State::Committed => self.all.sim.count("commit repeated"),
                _ => panic!("a branch commits without a yes vote: {branch:?}"),
            }
        });
        self.all.travel().await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        let call = self.all.call(id);
        self.all.travel().await?;
        call.edit(|branch| {
            assert!(branch.commits == 0, "an abort follows a commit: {branch:?}");
            match branch.state {
                State::PreparedAt(at) if at > self.all.sim.now() => {}
                State::Voted(Vote::No | Vote::ReadOnly) => {}
                _ => branch.state = State::Aborted,
            }
        });
        self.all.travel().await
    }

    /// Also lists the branches of other coordinators.
    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        self.all.travel().await?;
        let now = self.all.sim.now();
        let is_listed = |(_, branch): &(&String, &Branch)| match branch.state {
            State::PreparedAt(at) => at <= now && branch.database == self.name,
            State::Voted(Vote::Yes) => branch.database == self.name,
            _ => false,
        };
        let ids = self.all.branches().iter().filter(is_listed).map(|(id, _)| id.clone()).collect();
        self.all.travel().await.map(|()| ids)
    }

    fn max_prepared(&self) -> Option<usize> {
        self.max_prepared
    }

    fn max_concurrent_prepares(&self) -> Option<usize> {
        self.max_concurrent_prepares
    }
}
