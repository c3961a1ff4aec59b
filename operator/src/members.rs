//! The command `members`. It lists the members, transfers the leadership, or makes a membership change and
//! waits until that is complete.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::Endpoint;
use quorate::driver::service::Location;
use quorate::id::NodeId;
use quorate::raft::{MemberChange, StoreId};

use crate::Error;
use crate::node::{node_id, peer};
use crate::output::{Ticker, print};
use crate::protocol::{Call, Request, Response, SILENCE_TIMEOUT, unexpected};
use crate::report::{Report, Role};
use crate::status::{PAUSE, ask};

/// How long we wait after a new node has caught up before we trust that its disk has space. The node reports
/// its free space only once per clock interval, which is a second by default.
const ROOM_REPORT_DELAY: Duration = Duration::from_millis(1500);

/// Lists the members, changes them, or hands over the leadership.
///
/// A change runs at the leader, which every other node names. Create a new node with `init --join`, and start it first.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Members {
    /// The directory of a running node. It is required.
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    /// Gives up after this time without a leader, or without a reply of the new node. A node that receives data may take longer.
    #[arg(long, global = true, value_name = "TIME", default_value = "15s", value_parser = crate::parse_seconds)]
    timeout: Duration,
    /// Makes the change even if no majority of the resulting voters replies. The cluster is then down until one does. It
    /// also skips the check of a new node's disk.
    #[arg(long, global = true)]
    force: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
enum Action {
    #[command(flatten)]
    Change(Change),
    /// Hands the leadership over to another voter. Writes pause meanwhile.
    Lead {
        /// The number of the new leader.
        #[arg(value_name = "ID", value_parser = node_id)]
        to: NodeId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
enum Change {
    /// Adds a node. It votes once it has all data, and room for more.
    Add {
        /// The number and the address of the new node.
        #[arg(value_name = "ID=HOST:PORT", value_parser = peer)]
        new: (NodeId, Endpoint),
        #[command(flatten)]
        details: Newcomer,
    },
    /// Replaces a node by a new one, for example because its disk is lost.
    Replace {
        /// The number of the node to replace. It may be down.
        #[arg(value_parser = node_id)]
        old: NodeId,
        /// The number and the address of the new node.
        #[arg(long, value_name = "ID=HOST:PORT", value_parser = peer)]
        with: (NodeId, Endpoint),
        #[command(flatten)]
        details: Newcomer,
    },
    /// Removes a node. Stop it afterwards.
    Remove {
        /// The number of the node.
        #[arg(value_parser = node_id)]
        old: NodeId,
    },
    /// Changes the address of a node. Restart it there afterwards.
    Move {
        /// The number and the new address of the node.
        #[arg(value_name = "ID=HOST:PORT", value_parser = peer)]
        to: (NodeId, Endpoint),
        /// Replaces the text that the service keeps with the address.
        #[arg(long, value_name = "TEXT")]
        metadata: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
struct Newcomer {
    /// The store of the new node, which its output and its `status` show.
    #[arg(long, value_parser = store_id)]
    store: StoreId,
    /// A text that the service keeps with the address, such as the address for its clients.
    #[arg(long, value_name = "TEXT")]
    metadata: Option<String>,
}

fn store_id(text: &str) -> Result<StoreId, &'static str> {
    let number = text.strip_prefix("store-").unwrap_or(text).parse();
    number.map(StoreId).map_err(|_| "it is not store-NUMBER: copy it from the `status` of the new node")
}

impl Members {
    /// Runs the command. It returns once the change is complete.
    ///
    /// # Errors
    /// The node is not the leader, the leader refuses the change, or the change makes no progress.
    pub fn run(&self) -> Result<(), Error> {
        match &self.action {
            None => list(&self.report()?),
            Some(Action::Change(change)) => self.change(change)?,
            Some(Action::Lead { to }) => {
                // If `to` already leads, there is nothing to do. So repeating the command succeeds even at
                // the former leader, which would otherwise reject it.
                if self.report()?.leader != Some(*to) {
                    self.ask_leader(|_| Request::Lead(*to))?;
                }
                print(format_args!("node {} leads", to.0));
            }
        }
        Ok(())
    }

    fn change(&self, change: &Change) -> Result<(), Error> {
        if let Some(new) = self.untried_node(change)? {
            self.submit(|report| change.steps(report).into_iter().take(1).collect())?;
            self.await_fitness(new)?;
        }
        self.submit(|report| change.steps(report))?;
        print(match *change {
            Change::Add { new: (new, _), .. } => {
                self.follow(Some(new), None)?;
                format!("node {} is a voter", new.0)
            }
            Change::Replace { old, with: (new, _), .. } => {
                self.follow(Some(new), Some(old))?;
                format!("node {} has replaced node {}: stop that one, if it runs", new.0, old.0)
            }
            Change::Remove { old } => {
                self.follow(None, Some(old))?;
                format!("node {} is removed: stop it, if it runs", old.0)
            }
            Change::Move { to: (node, ref address), .. } => {
                format!("node {} is now expected at {address}", node.0)
            }
        });
        Ok(())
    }

    /// The node that `change` adds, if we should add it as a learner and check it before asking for its
    /// promotion. The leader on its own would promote the node even if its disk were full. `None` with
    /// `--force`.
    fn untried_node(&self, change: &Change) -> Result<Option<NodeId>, Error> {
        let report = self.report()?;
        let new = match *change {
            Change::Add { new: (new, _), .. } => new,
            // Add the learner only if `old` is a member. Otherwise submit the change as a whole, so that the
            // leader rejects it without having added anything.
            Change::Replace { old, with: (new, _), .. } if report.member(old).is_some() => new,
            _ => return Ok(None),
        };
        let is_untried = report.member(new).is_none_or(|member| member.role == Role::Learner);
        Ok((is_untried && !self.force).then_some(new))
    }

    /// Waits until the learner `new` has caught up, and has had time to report a full disk. Fails if it is
    /// blocked for longer than `--timeout`.
    fn await_fitness(&self, new: NodeId) -> Result<(), Error> {
        let (mut progressed, mut caught_up, mut ticker) = (Instant::now(), None, Ticker::default());
        loop {
            let report = self.report()?;
            let member = report.member(new).ok_or_else(|| removed_meanwhile(new))?;
            let (obstacle, is_blocked) = match (report.leader, &member.waits_for) {
                (None, _) => (report.detail.as_str(), true),
                (Some(leader), _) if leader != report.node => return Err(not_leader(&report, leader)),
                (_, Some(obstacle)) => (obstacle.as_str(), member.blocked),
                _ if caught_up.get_or_insert_with(Instant::now).elapsed() >= ROOM_REPORT_DELAY => {
                    return Ok(());
                }
                _ => ("checking its disk", false),
            };
            if !is_blocked {
                progressed = Instant::now();
            } else if progressed.elapsed() >= self.timeout {
                return Err(Error::TimedOut(format!(
                    "no progress for {} s: node {}: {obstacle}. It stays a learner, without a vote{}",
                    self.timeout.as_secs_f64(),
                    new.0,
                    remedy(new)
                )));
            }
            ticker.show(format_args!("waiting: node {}: {obstacle}", new.0));
            thread::sleep(PAUSE);
        }
    }

    /// Sends a change to the leader, and returns once its first entry is committed.
    fn submit(&self, steps: impl Fn(&Report) -> Vec<MemberChange>) -> Result<(), Error> {
        self.ask_leader(|report| {
            let mut changes = steps(report);
            changes.extend(self.force.then_some(MemberChange::Force));
            Request::Change(changes)
        })
    }

    /// Sends a request to this node, which must be the leader. Waits and retries while there is no leader or
    /// the node is busy, and fails if another node leads.
    fn ask_leader(&self, request: impl Fn(&Report) -> Request) -> Result<(), Error> {
        let (begun, mut ticker) = (Instant::now(), Ticker::default());
        loop {
            let report = self.report()?;
            let obstacle = match report.leader {
                None => report.detail,
                Some(leader) if leader != report.node => return Err(not_leader(&report, leader)),
                Some(_) => {
                    match Call::start(self.directory()?, &request(&report), SILENCE_TIMEOUT)?.response()? {
                        Response::Done => return Ok(()),
                        Response::Busy(reason) => reason,
                        _ => return Err(unexpected()),
                    }
                }
            };
            if begun.elapsed() >= self.timeout {
                return Err(Error::TimedOut(format!(
                    "nothing was changed within {} s: {obstacle}. If a majority of the disks is lost, see `recover`",
                    self.timeout.as_secs_f64()
                )));
            }
            ticker.show(format_args!("waiting: {obstacle}"));
            thread::sleep(PAUSE);
        }
    }

    /// Polls the node until `new` is a voter and `old` is no longer a member. Fails after `--timeout` without
    /// progress.
    fn follow(&self, new: Option<NodeId>, old: Option<NodeId>) -> Result<(), Error> {
        let (mut progressed, mut ticker) = (Instant::now(), Ticker::default());
        loop {
            let report = self.report()?;
            let newcomer = new.map(|new| report.member(new).ok_or_else(|| removed_meanwhile(new)));
            let learner = newcomer.transpose()?.filter(|member| member.role != Role::Voter);
            // A leader that removes itself keeps leading until the removal is committed. So don't tell the
            // operator to stop it while it is still the leader.
            let has_left = |old| report.member(old).is_none() && report.leader != Some(old);
            let obstacle = match learner {
                None if old.is_none_or(has_left) => return Ok(()),
                None => "a majority of the old and of the new voters must confirm the change".to_owned(),
                Some(member) => {
                    if member.waits_for.is_some() && !member.blocked {
                        progressed = Instant::now();
                    }
                    format!(
                        "node {}: {}",
                        member.node.0,
                        member.waits_for.as_deref().unwrap_or("the leader has changed")
                    )
                }
            };
            if progressed.elapsed() >= self.timeout {
                let remedy = learner.map(|member| remedy(member.node));
                return Err(Error::TimedOut(format!(
                    "no progress for {} s: {obstacle}. The cluster keeps trying{}",
                    self.timeout.as_secs_f64(),
                    remedy.unwrap_or_default()
                )));
            }
            ticker.show(format_args!("waiting: {obstacle}"));
            thread::sleep(PAUSE);
        }
    }

    fn report(&self) -> Result<Report, Error> {
        Ok(ask(self.directory()?)?.1)
    }

    fn directory(&self) -> Result<&PathBuf, Error> {
        required(self.dir.as_ref())
    }
}

/// Returns `--dir`, or an error if it is missing. It is a global option, so that it may follow a subcommand,
/// and clap cannot make those required.
pub(crate) fn required(dir: Option<&PathBuf>) -> Result<&PathBuf, Error> {
    dir.ok_or_else(|| "--dir is missing: name the directory of a running node".to_owned().into())
}

impl Change {
    fn steps(&self, report: &Report) -> Vec<MemberChange> {
        let locate = |(node, endpoint): &(NodeId, Endpoint), metadata: &Option<String>| {
            let metadata = metadata.clone().or_else(|| report.member(*node)?.metadata.clone());
            (*node, Location::new(endpoint.clone(), metadata.unwrap_or_default()).to_bytes())
        };
        let admit = |new, details: &Newcomer, replaces| {
            let (node, address) = locate(new, &details.metadata);
            let first = match report.member(node).map(|member| member.role) {
                // The node is already a learner, so the operator is repeating the command, perhaps with a
                // corrected address. Update the address instead of adding the node again.
                Some(Role::Promoting | Role::Learner) => MemberChange::Move { node, address },
                _ => MemberChange::Add { node, store: details.store, address },
            };
            vec![first, MemberChange::Promote { node, replaces }]
        };
        match self {
            Self::Add { new, details } => admit(new, details, None),
            Self::Replace { old, with, details } => admit(with, details, Some(*old)),
            Self::Remove { old } => vec![MemberChange::Remove { node: *old }],
            Self::Move { to, metadata } => {
                let (node, address) = locate(to, metadata);
                vec![MemberChange::Move { node, address }]
            }
        }
    }
}

fn remedy(new: NodeId) -> String {
    format!(
        ". Repeat this command at the leader to wait again or to correct the address. To cancel it, run \
         `members remove {}`. After a wrong --store, cancel it, and create the node under a new number",
        new.0
    )
}

fn removed_meanwhile(new: NodeId) -> Error {
    Error::Refused(format!("node {} was removed meanwhile", new.0))
}

fn not_leader(report: &Report, leader: NodeId) -> Error {
    let address = report.member(leader).and_then(|member| member.address.as_deref());
    Error::Refused(format!(
        "node {} is not the leader: run this command at node {} ({})",
        report.node.0,
        leader.0,
        address.unwrap_or("address unknown")
    ))
}

fn list(report: &Report) {
    if report.members.is_empty() {
        print(&report.detail);
    }
    for member in &report.members {
        let is_leader = report.leader == Some(member.node);
        let role = if is_leader { "leader".to_owned() } else { format!("{:?}", member.role).to_lowercase() };
        let [address, metadata] =
            [&member.address, &member.metadata].map(|text| text.as_deref().unwrap_or("-"));
        let remark = if report.is_disconnected_from(member.node) { " (not connected)" } else { "" };
        print(format_args!("{:<3} {role:<9} {address} {metadata}{remark}", member.node.0));
    }
}
