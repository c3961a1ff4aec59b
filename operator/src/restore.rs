//! Disaster recovery: the commands `restore` and `recover`. Each creates a new cluster with a single node,
//! from a backup or from a surviving disk.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, Progress, RecoveryPlan, Served, Stage};
use quorate::durable::Identity;

use crate::backup::sync_directory;
use crate::error::{cannot, passed_over};
use crate::kind::{InMemory, Kind};
use crate::output::{Ticker, log, print};
use crate::{Error, NodeArgs, NodeOptions};

/// Founds a new cluster of one node from a backup. Stop all old nodes first.
///
/// Writes after the backup are lost, and so are all sessions. Give the options of the new node, with a new cluster number, an empty
/// directory and no peers. Run this command once: the other nodes join that node.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Restore<N: NodeOptions = NodeArgs> {
    /// The backup.
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    comparison: Comparison,
    /// The options of the new node.
    #[command(flatten)]
    pub node: N,
}

impl<N: NodeOptions> Restore<N> {
    /// Runs the command for a service with the state machine `S`.
    ///
    /// # Errors
    /// The backup is damaged or of another service, another source is newer, the options name peers, or the directory is not empty.
    pub fn run<S: Served>(&self) -> Result<(), Error> {
        self.run_for(InMemory::<S>::new())
    }

    pub(crate) fn run_for<K: Kind>(&self, kind: K) -> Result<(), Error> {
        let (directory, setup) = (self.node.directory(), self.node.setup()?);
        self.comparison.run(None, |others| K::plan(&setup, &self.backup, others))?;
        if self.comparison.plan {
            return Ok(());
        }
        conclude(&kind.restore(&setup, &self.backup, directory)?, setup.options.identity);
        Ok(())
    }
}

/// Founds a new cluster of one node from the disk of a stopped node, when a majority is lost for good. Stop all old nodes first.
///
/// Acknowledged writes that this disk lacks are lost, and so are all sessions. Writes that were never acknowledged may appear.
/// Give the options of the new node, with a new cluster number and no peers. Run this command once: the other nodes join that
/// node.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Recover<N: NodeOptions = NodeArgs> {
    /// The directory of the old node, which is only read. By default it is the new node's own directory, whose old content is
    /// then kept as DIR.old.
    #[arg(long, value_name = "OLD_DIR")]
    from: Option<PathBuf>,
    /// Accepts a damaged log, and applies it up to the damage. All later writes are lost. `verify OLD_DIR` shows the damage.
    #[arg(long)]
    salvage: bool,
    /// The latest backup. The command refuses if that is newer.
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    comparison: Comparison,
    /// The options of the new node.
    #[command(flatten)]
    pub node: N,
}

impl<N: NodeOptions> Recover<N> {
    /// Runs the command for a service with the state machine `S`.
    ///
    /// # Errors
    /// The old node runs or its store is damaged, another source is newer, the options name peers, or a directory would be overwritten.
    pub fn run<S: Served>(&self) -> Result<(), Error> {
        self.run_for(InMemory::<S>::new())
    }

    pub(crate) fn run_for<K: Kind>(&self, kind: K) -> Result<(), Error> {
        // Reject `--salvage` right away if this kind of state does not support it: before we spend time
        // reading the sources, and even with `--plan`.
        let salvage = self.salvage.then(K::salvage).transpose()?;
        let (directory, setup) = (self.node.directory(), self.node.setup()?);
        let chosen = self.from.as_deref().unwrap_or(directory);
        self.comparison.run(self.backup.as_ref(), |others| K::plan(&setup, chosen, others))?;
        if self.comparison.plan {
            return Ok(());
        }
        let recover = |old: &Path, new: &Path| {
            Ok(match salvage {
                Some(salvage) => salvage(&setup, old, new)?.to_string(),
                None => kind.recover(&setup, old, new)?.to_string(),
            })
        };
        let report = match &self.from {
            Some(old) => recover(old, directory)?,
            None => recover_in_place(directory, recover)?,
        };
        conclude(&report, setup.options.identity);
        Ok(())
    }
}

// The options of `restore` and `recover` for comparing the chosen backup or disk with other sources. This is
// not a doc comment, because clap would use that as the help text of those commands.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub(crate) struct Comparison {
    /// Shows the position and the age of each source, and changes nothing.
    #[arg(long)]
    pub(crate) plan: bool,
    /// The directory of another stopped node, or another backup. The command refuses if that is newer. Repeat it for each of them.
    #[arg(long, value_name = "PATH")]
    with: Vec<PathBuf>,
    /// Goes on although another source is newer, or may be. The writes that only that source has are lost.
    #[arg(long)]
    accept_loss: bool,
}

impl Comparison {
    /// Calls `plan` to compare the chosen source with the others, and prints the result, if there are others or
    /// `--plan` was given. Fails if another source is or may be newer, unless `--plan` or `--accept-loss` was
    /// given.
    pub(crate) fn run(
        &self,
        backup: Option<&PathBuf>,
        plan: impl FnOnce(&[&PathBuf]) -> Result<RecoveryPlan, BackupError>,
    ) -> Result<(), Error> {
        let others: Vec<_> = self.with.iter().chain(backup).collect();
        if others.is_empty() && !self.plan {
            return Ok(());
        }
        log("reading each source");
        let plan = plan(&others)?;
        print(&plan);
        if self.plan || self.accept_loss { Ok(()) } else { plan.check().map_err(|newer| passed_over(&newer)) }
    }
}

/// Recovers the store in `directory` into `DIR.new`, then renames the old one to `DIR.old` and moves the new
/// one into its place. Nothing is renamed until the new store is complete, so a failed recovery leaves the
/// old store where it was.
pub(crate) fn recover_in_place(
    directory: &Path,
    recover: impl FnOnce(&Path, &Path) -> Result<String, Error>,
) -> Result<String, Error> {
    let missing = format!("read the old store in {} (--from names another one)", directory.display());
    let directory = directory.canonicalize().map_err(cannot(missing))?;
    let [old, new] = [".old", ".new"].map(|suffix| {
        let mut name = directory.clone().into_os_string();
        name.push(suffix);
        PathBuf::from(name)
    });
    if let Some(taken) = [&old, &new].into_iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(Error::Exists(taken.clone()));
    }
    let Some(parent) = directory.parent().filter(|parent| is_same_volume(parent, &directory)) else {
        return Err(Error::Invalid(format!(
            "{} is the root of a volume, and cannot be renamed: name it with --from, and give the node another directory",
            directory.display()
        )));
    };
    let report = recover(&directory, &new)?;
    let [shown, shown_old, shown_new] = [&directory, &old, &new].map(|path| path.display());
    fs::metadata(&directory)
        .and_then(|found| fs::set_permissions(&new, found.permissions()))
        .and_then(|()| fs::rename(&directory, &old))
        .map_err(cannot(format_args!(
            "move the old store from {shown} to {shown_old} (do that by hand, and then rename {shown_new} to {shown})"
        )))?;
    fs::rename(&new, &directory).map_err(cannot(format_args!(
        "move the recovered store from {shown_new} to {shown} (it is complete: rename it by hand, and run neither `recover` nor `init`)"
    )))?;
    sync_directory(parent).map_err(cannot(format_args!("sync {}", parent.display())))?;
    print(format_args!("The old store is kept in {shown_old}. Never start a node from it."));
    Ok(report)
}

#[cfg(unix)]
fn is_same_volume(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| std::os::unix::fs::MetadataExt::dev(&found));
    device(one) == device(other)
}

#[cfg(not(unix))]
fn is_same_volume(_: &Path, _: &Path) -> bool {
    true
}

pub(crate) fn progress() -> impl FnMut(Stage, Progress) {
    let mut ticker = Ticker::default();
    move |stage, progress| ticker.show(format_args!("{stage}: {progress}"))
}

pub(crate) fn conclude(report: &impl Display, Identity { cluster, node }: Identity) {
    print(report);
    print(format_args!(
        "Next, start node {} without peers. Create each further node with `init --join`, start it, and run `members add`. All of \
         them belong to cluster {}.",
        node.0, cluster.0
    ));
}
