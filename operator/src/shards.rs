//! The commands for a [sharded service](quorate::driver::sharding). Its nodes also answer `status`, `backup` and the monitors.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use quorate::driver::NodeError;
use quorate::driver::service::{BackupError, Event, Health, Member};
use quorate::driver::sharding::{Node, RecoveryError, Rescued, SalvageSources, Setup, Sharded};
use quorate::id::{GroupId, NodeId};
use quorate::raft::{MemberChange, Refusal, StoreId};
use quorate::replicated::{self, Cause};
use quorate::sharding::{Layout, NodeInfo};
use serde::{Deserialize, Serialize};

use crate::error::{cannot, passed_over};
use crate::node::node_id;
use crate::output::{log, print};
use crate::protocol::{Call, Request, Response, SILENCE_TIMEOUT, unexpected};
use crate::{Error, NodeArgs, NodeOptions, Operated};

/// How long the command waits for `restore`, `recover` or `give-up`. It is practically unlimited, because the
/// node itself aborts an operation that makes no progress.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Shows and operates a cluster with shards, through any running node.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct ShardAdmin {
    /// The directory of a running node.
    #[arg(long, global = true, default_value = ".")]
    dir: PathBuf,
    /// For `recover` and `restore`: shows the position and the age of each source, and changes nothing.
    #[arg(long, global = true)]
    plan: bool,
    /// For `recover`: the latest backup. The node reads it, and refuses if it is newer than the survivors.
    #[arg(long, global = true, value_name = "FILE", value_parser = |text: &str| std::path::absolute(text))]
    backup: Option<PathBuf>,
    /// For `recover` and `restore`: goes on although a node that may have the keys does not answer, or another source is newer.
    /// The writes that only those have are lost. For `restore` that applies to all lost groups, so read its `--plan` first.
    #[arg(long, global = true)]
    accept_loss: bool,
    #[command(subcommand)]
    order: Option<ShardOrder>,
}

/// What [`ShardAdmin`] asks of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Subcommand)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub enum ShardOrder {
    /// Shows the nodes, the groups, and what the cluster waits for. This is the default.
    Show,
    /// Moves all replicas away from a node, which then stops by itself.
    Drain {
        /// The number of the node.
        #[arg(value_parser = node_id)]
        node: NodeId,
        /// Ends the drain or the removal instead.
        #[arg(long)]
        cancel: bool,
    },
    /// Replaces the replicas of a dead node at once, and forgets the node.
    Remove {
        /// The number of the node.
        #[arg(value_parser = node_id)]
        node: NodeId,
    },
    /// Lets a node retain its replicas however long it is away.
    Maintenance {
        /// The number of the node.
        #[arg(value_parser = node_id)]
        node: NodeId,
        /// Ends the maintenance instead.
        #[arg(long)]
        end: bool,
    },
    /// Sets for how long a node may fail before its replicas are replaced.
    RepairDelay {
        /// The delay.
        seconds: u64,
    },
    /// Switches balancing on. Repairs go on in any case.
    Balancing {
        /// Switches it off instead.
        #[arg(long)]
        off: bool,
    },
    /// Fills a new cluster, or the lost groups of this one, from a backup (experimental). First stop the lost nodes for good.
    Restore {
        /// The backup. The node reads it.
        #[arg(value_parser = |text: &str| std::path::absolute(text))]
        file: PathBuf,
    },
    /// Fills a lost group from its newest surviving replica, at any survivor (experimental). First stop the lost nodes for good, and
    /// remove them.
    Recover {
        /// The number of the group.
        group: u32,
    },
    /// Makes the shards of a lost group empty and writable. First stop the lost nodes for good, and remove them.
    GiveUp {
        /// The number of the group.
        group: u32,
        /// Confirms that its keys are deleted, also on surviving nodes.
        #[arg(long, required = true)]
        delete_keys: bool,
    },
    /// `restore --plan`.
    #[command(skip)]
    #[non_exhaustive]
    PlanRestore {
        /// The backup.
        file: PathBuf,
    },
    /// `recover --plan`.
    #[command(skip)]
    #[non_exhaustive]
    PlanRecovery {
        /// The number of the group.
        group: u32,
        /// The latest backup.
        backup: Option<PathBuf>,
    },
    /// `recover --backup`.
    #[command(skip)]
    #[non_exhaustive]
    RecoverUnlessOlder {
        /// The number of the group.
        group: u32,
        /// The latest backup.
        backup: PathBuf,
    },
    /// `recover --accept-loss`.
    #[command(skip)]
    #[non_exhaustive]
    RecoverAcceptingLoss {
        /// The number of the group.
        group: u32,
    },
    /// `restore --accept-loss`.
    #[command(skip)]
    #[non_exhaustive]
    RestoreAcceptingLoss {
        /// The backup.
        file: PathBuf,
    },
}

impl ShardAdmin {
    /// Runs the command.
    ///
    /// # Errors
    /// No node with shards runs in the directory, or the cluster refuses the request.
    pub fn run(&self) -> Result<(), Error> {
        let order = self.order.as_ref().unwrap_or(&ShardOrder::Show);
        let is_rescue = matches!(
            order,
            ShardOrder::Restore { .. } | ShardOrder::Recover { .. } | ShardOrder::GiveUp { .. }
        );
        let timeout = if is_rescue { RESCUE_TIMEOUT } else { SILENCE_TIMEOUT };
        let order = serde_json::to_value(self.with_options(order.clone())?)
            .map_err(|error| cannot("encode the request")(error.into()))?;
        let mut call = Call::start(&self.dir, &Request::Own(order), timeout)?;
        if is_rescue && !self.plan {
            log("the node goes on if this command is interrupted; `shards` shows how far it is");
        }
        let Response::Own(serde_json::Value::String(text)) = call.response()? else {
            return Err(unexpected());
        };
        print(text);
        Ok(())
    }

    /// Combines `order` with `--plan`, `--backup` and `--accept-loss`. Each combination is a separate variant
    /// rather than a field, so that an older node that does not know the option rejects the request instead
    /// of ignoring the option.
    fn with_options(&self, order: ShardOrder) -> Result<ShardOrder, Error> {
        match (order, self.backup.clone()) {
            (order, None) if !self.plan && !self.accept_loss => Ok(order),
            (ShardOrder::Restore { file }, None) if self.plan => Ok(ShardOrder::PlanRestore { file }),
            (ShardOrder::Restore { file }, None) => Ok(ShardOrder::RestoreAcceptingLoss { file }),
            (ShardOrder::Recover { group }, backup) if self.plan => Ok(ShardOrder::PlanRecovery { group, backup }),
            (ShardOrder::Recover { group }, _) if self.accept_loss => Ok(ShardOrder::RecoverAcceptingLoss { group }),
            (ShardOrder::Recover { group }, Some(backup)) => Ok(ShardOrder::RecoverUnlessOlder { group, backup }),
            _ => Err(Error::Invalid(
                "--plan and --accept-loss are only for `recover` and `restore`, and --backup only for `recover`: omit them".to_owned(),
            )),
        }
    }
}

/// After the loss of the shard map: writes a backup from the directories of stopped nodes, which are only read (experimental).
///
/// Give it the options of one surviving node. Writes that had reached none of the directories are lost.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Salvage<N: NodeOptions = NodeArgs> {
    /// The file to create.
    file: PathBuf,
    /// The directory of another stopped node, or a copy of it. Repeat it for each of them.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,
    /// The latest backup. It supplies the keys of which the directories have only an older copy, or none.
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Also takes the keys that this group has given away. They may be of any age. Repeat it for each group.
    #[arg(long, value_name = "GROUP")]
    retired: Vec<u32>,
    /// Shows the position and the age of each source, and writes nothing.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    node: N,
}

impl<N: NodeOptions> Salvage<N> {
    /// Runs the command for the state machine `S`.
    ///
    /// # Errors
    /// The file exists, a node still runs, or a store is unreadable or of another cluster.
    pub fn run<S: Sharded>(&self) -> Result<(), Error> {
        let mut directories = vec![self.node.directory()];
        directories.extend(self.with.iter().map(PathBuf::as_path));
        let mut sources = SalvageSources::new(&directories);
        sources.backup.clone_from(&self.backup);
        sources.retired = self.retired.iter().copied().map(GroupId).collect();
        let setup = Setup::from(self.node.setup()?);
        if self.plan {
            print(setup.plan_salvage::<S>(&sources)?);
            return Ok(());
        }
        let backup = setup.salvage_from::<S>(&sources, &self.file)?;
        print(format_args!("wrote {}: {backup}", self.file.display()));
        Ok(())
    }
}

impl<S: Sharded> Operated for Node<S> {
    type Request = ShardOrder;
    type Answer = String;

    fn health(&self) -> Health {
        self.overall_health()
    }

    fn prometheus(&self) -> String {
        self.to_prometheus()
    }

    /// Empty, because a sharded cluster has no single list of members. It chooses the members of each group
    /// itself.
    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    fn joining_store(&self) -> Option<StoreId> {
        None
    }

    /// Always refused. Nodes add themselves, and leave by [`ShardOrder::Drain`].
    fn change_members(&self, _: Vec<MemberChange>) -> Result<(), replicated::Error> {
        Err(replicated::Error::NotApplied(Cause::Refused(Refusal::NotAVoter)))
    }

    fn backup(&self, sink: &mut dyn Write) -> Result<(), Error> {
        self.backup_to(sink)?;
        Ok(())
    }

    fn answer(&self, order: ShardOrder) -> Result<String, Error> {
        let report =
            |rescued: Result<Rescued, RecoveryError>| rescued.map(|it| it.to_string()).map_err(Error::from);
        let request = match order {
            ShardOrder::Show => return Ok(describe(self)),
            ShardOrder::Restore { file } => return report(self.restore(file)),
            ShardOrder::RestoreAcceptingLoss { file } => return report(self.restore_accepting_loss(file)),
            ShardOrder::Recover { group } => return report(self.recover_group(GroupId(group))),
            ShardOrder::RecoverUnlessOlder { group, backup } => {
                return report(self.recover_group_unless_older(GroupId(group), backup));
            }
            ShardOrder::RecoverAcceptingLoss { group } => {
                return report(self.recover_group_accepting_loss(GroupId(group)));
            }
            ShardOrder::PlanRestore { file } => return Ok(self.plan_restore(file)?.to_string()),
            ShardOrder::PlanRecovery { group, backup } => {
                return Ok(self.plan_recovery(GroupId(group), backup.as_deref())?.to_string());
            }
            ShardOrder::GiveUp { group, .. } => return report(self.give_up_group(GroupId(group))),
            ShardOrder::Drain { node, cancel: false } => self.drain(node),
            ShardOrder::Drain { node, cancel: true } => self.cancel_drain(node),
            ShardOrder::Remove { node } => self.remove(node),
            ShardOrder::Maintenance { node, end } => self.set_maintenance(node, !end),
            ShardOrder::RepairDelay { seconds } => self.set_repair_delay(Some(Duration::from_secs(seconds))),
            ShardOrder::Balancing { off } => self.set_balancing(!off),
        };
        request.wait().map_err(|error| Error::Refused(error.to_string()))?;
        Ok(describe(self))
    }

    /// Reports no events. A node has many Raft groups, whose elections would drown out all other output.
    fn next_event(&self) -> Option<Event> {
        None
    }

    fn join(&self) -> Result<(), NodeError> {
        self.join()
    }
}

impl From<RecoveryError> for Error {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Data(error) if !matches!(error, BackupError::Store(_)) => Self::Backup(error),
            RecoveryError::NewerSource(newer) => passed_over(&newer),
            RecoveryError::OnlyRetired(_) => Self::Refused(format!("{error} with --retired")),
            error => Self::Refused(error.to_string()),
        }
    }
}

fn describe<S: Sharded>(node: &Node<S>) -> String {
    // If the shard map cannot be reached, still show the last layout that this node knows, with a warning.
    let progress = match node.progress().wait() {
        Ok(progress) if progress.is_at_rest() => format!("at rest: {progress}"),
        Ok(progress) => progress.to_string(),
        Err(error) => format!("the shard map does not answer, so this layout may be old: {error}"),
    };
    let layout = node.layout();
    let replicas = node.health();
    let mut lines = vec![progress.replace("; ", "\n")];
    lines.extend(layout.repair_delay().map(|delay| format!("repairs begin after {delay:?}")));
    lines.extend((!layout.is_balancing()).then(|| "balancing is off".to_owned()));
    // A restore adds a placeholder node to the layout, which we recognise by its empty address. Don't list
    // it.
    let nodes = layout.nodes().filter(|(_, info)| !info.address.is_empty());
    lines.extend(nodes.map(|(id, info)| describe_node(&layout, id, info)));
    for (id, group) in layout.groups() {
        let members: Vec<_> = group.members.iter().map(|member| member.0).collect();
        let replica = replicas.iter().find(|(own, _)| *own == id);
        let here = replica.map(|(_, it)| format!("; here {}, log up to {}", it.condition.name(), it.last.0));
        let size = format!("{} shards, {} bytes", group.shards, group.weight);
        lines.push(format!("group {} on nodes {members:?}: {size}{}", id.0, here.unwrap_or_default()));
    }
    lines.join("\n")
}

fn describe_node(layout: &Layout, id: NodeId, info: &NodeInfo) -> String {
    let bytes: u64 =
        layout.groups().filter(|(_, it)| it.members.contains(&id)).map(|(_, it)| it.weight).sum();
    let domain = if info.domain.is_empty() { String::new() } else { format!(" in {}", info.domain) };
    let vote = if layout.voters().contains(&id) { ", votes in the map" } else { "" };
    format!("node {} at {}{domain}: {bytes} bytes{vote}", id.0, info.address)
}
