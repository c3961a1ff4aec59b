//! Checks a user's configuration of Raft in a test.

use quorate::id::NodeId;
use quorate::raft::Config;
use quorate_check::check::Kind;
use quorate_check::explore::WorldCheck;
use quorate_check::world::Limits;

use super::{Application, NoApplication, RaftSpec};
use crate::support::user_search::UserSearch;

/// A test of a configuration of Raft: it must be valid, elect leaders, commit a command, and satisfy all safety properties.
///
/// Pre-vote and the quorum check multiply the states: three voters have more than 400,000 in two terms, without a crash. So the
/// configuration is explored in four small worlds. In each, messages are lost and reordered.
///
/// | world | voters | settings | what happens |
/// |---|---|---|---|
/// | `failover` | at most 2 | all | a command, a crash, and a second term |
/// | `election` | at most 3 | all | the first election |
/// | `replication` | all | all but pre-vote and the quorum check | a command and a crash; with up to 3 voters, also a second term |
/// | `commands` | at most 2 | all | two commands and a crash |
///
/// A timer may expire at any time, so the check does not judge the lengths of timeouts. It explores no heartbeats, reads, leases,
/// snapshots or changes of members. Traces name the voters `n0`, `n1` and so on, in the order of their ids.
///
/// ```no_run
/// use quorate::id::{ClusterId, NodeId};
/// use quorate::raft::Config;
/// use quorate_models::raft::ConfigCheck;
///
/// let mut config = Config::new(ClusterId(7), [1, 2, 3].map(NodeId));
/// config.max_inflight_messages = 1;
/// ConfigCheck::new(config).assert_holds();
/// ```
///
/// [`with_application`](Self::with_application) adds your own commands and properties. For a property about
/// more than two commands, raise [`max_commands`](Self::max_commands), or define a world of your own, as
/// `models/examples/bank.rs` does.
#[derive(Clone, Debug)]
#[must_use = "call `assert_holds`"]
pub struct ConfigCheck<A = NoApplication> {
    config: Config,
    application: A,
    max_commands: u64,
    search: UserSearch,
}

impl ConfigCheck {
    /// Checks `config` with commands of one byte.
    pub const fn new(config: Config) -> Self {
        Self::with_application(config, NoApplication)
    }
}

impl<A: Application> ConfigCheck<A> {
    /// Checks `config` with the commands of `application`, and checks the application's properties too. Some world must reach each
    /// of its `sometimes` properties, and meet each of its premises.
    pub const fn with_application(config: Config, application: A) -> Self {
        Self { config, application, max_commands: 2, search: UserSearch::DEFAULT }
    }

    /// Sets the number of commands in the world `commands`: 2 by default.
    pub const fn max_commands(mut self, commands: u64) -> Self {
        self.max_commands = commands;
        self
    }

    /// Sets the number of states at which the search of a world stops, and the test fails: 2 million by default.
    pub const fn max_states(mut self, states: u64) -> Self {
        self.search.max_states = states;
        self
    }

    /// Uses stateright as the engine.
    pub const fn with_stateright(mut self) -> Self {
        self.search.uses_stateright = true;
        self
    }

    /// Explores every state of the four worlds.
    ///
    /// # Panics
    /// If a property is violated: with a shortest trace, the nodes at its end, and the path of a drawing. Also if the configuration is
    /// invalid or has no voters, if no leader is elected or no command commits, or if a search stops early.
    #[track_caller]
    pub fn assert_holds(self) {
        let Some(first) = self.config.voters.first() else {
            panic!("INVALID: voters is empty: list the voters with which the cluster is created")
        };
        if let Err(error) = self.config.validate(*first) {
            panic!("INVALID: {error}");
        }
        let own = self
            .application
            .properties()
            .into_iter()
            .filter(|it| it.kind == Kind::Sometimes || it.premise.is_some());
        let goals: Vec<_> = own.map(|property| property.name).collect();
        let mut unreached = goals.clone();
        for world in [self.failover(), self.election(), self.replication(), self.commands()] {
            let reached = self.search.assert_holds_apart_from(&world, &goals);
            unreached.retain(|goal| !reached.contains(goal));
        }
        if let Some(goal) = unreached.first() {
            panic!(
                "NEVER REACHED: {goal}\nno world reaches it, or meets its premise: if it takes more commands, raise `max_commands`"
            );
        }
    }

    fn failover(&self) -> WorldCheck<RaftSpec<A>> {
        let spec = with_second_term(with_command(self.spec(2)));
        let limits = limits(&spec);
        world("failover", "two voters, a command, a crash and a second term", spec, limits)
    }

    fn election(&self) -> WorldCheck<RaftSpec<A>> {
        let spec = self.spec(3);
        let limits = Limits { requests: Some(0), crashes: Some(0), ..limits(&spec) };
        world("election", "the first election among three voters", spec, limits)
    }

    fn replication(&self) -> WorldCheck<RaftSpec<A>> {
        let mut spec = with_command(self.spec(usize::MAX)).configured(|config| {
            config.pre_vote = false;
            config.check_quorum = false;
        });
        if spec.config.voters.len() <= 3 {
            spec = with_second_term(spec);
        }
        let limits = limits(&spec);
        world("replication", "all voters, without pre-vote and the quorum check", spec, limits)
    }

    fn commands(&self) -> WorldCheck<RaftSpec<A>> {
        let spec = with_command(self.spec(2));
        let limits = Limits { requests: Some(self.max_commands), ..limits(&spec) };
        world("commands", "two voters, several commands and a crash", spec, limits)
    }

    /// The configuration with at most `max_voters`, in its first term.
    fn spec(&self, max_voters: usize) -> RaftSpec<A> {
        let max_term = 1;
        let spec =
            RaftSpec::with_application(self.config.voters.len() as u64, max_term, self.application.clone());
        let spec = RaftSpec { has_probes: false, ..spec.without_heartbeats() };
        spec.configured(|config| {
            config.clone_from(&self.config);
            config.voters.truncate(max_voters);
        })
    }
}

/// Starts the world with the first voter as the leader, which has just received a command, and requires that
/// the command can commit.
fn with_command<A: Application>(mut spec: RaftSpec<A>) -> RaftSpec<A> {
    spec.starts_with_leader = true;
    spec.expect.commits = true;
    spec
}

/// Allows a second term, in which only the last voter may campaign, and requires that it can win.
fn with_second_term<A: Application>(mut spec: RaftSpec<A>) -> RaftSpec<A> {
    spec.max_term = 2;
    spec.expect.reelects = true;
    let NodeId(last) = spec.config.voters.last().copied().unwrap_or(NodeId(0));
    spec.with_candidates(&[(2, last)])
}

/// Allows one request, one crash, and enough messages in flight for one broadcast to all peers.
fn limits<A>(spec: &RaftSpec<A>) -> Limits {
    let peers = spec.config.voters.len() as u64 - 1;
    Limits {
        in_flight: Some(peers.max(2)),
        requests: Some(1),
        crashes: Some(1),
        duplicates: Some(0),
        ..Limits::default()
    }
}

fn world<A: Application>(
    name: &'static str,
    varies: &'static str,
    spec: RaftSpec<A>,
    limits: Limits,
) -> WorldCheck<RaftSpec<A>> {
    WorldCheck::new("raft", name, varies, move |_| (spec.clone(), limits))
}
