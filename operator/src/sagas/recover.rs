//! The command `recover` for a cluster of sagas.

use std::path::{Path, PathBuf};

use quorate::driver::sagas::Setup;

use crate::restore::{Comparison, conclude, recover_in_place};
use crate::{Error, NodeArgs, NodeOptions};

/// Experimental: founds a new cluster of one node from the disk of a stopped node, or from a copy of it, when a majority is lost
/// for good. Stop all old nodes first.
///
/// Every open saga is held, and so is every new one until `sagas lift-hold`. Record what the other systems have done for each saga
/// before you release it. Give the options of the new node, with a new cluster number and no peers. Run this command once: the
/// other nodes join that node.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct RecoverSagas<N: NodeOptions = NodeArgs> {
    /// The directory of the old node, which is only read. By default it is the new node's own directory, whose old content is
    /// then kept as DIR.old.
    #[arg(long, value_name = "OLD_DIR")]
    from: Option<PathBuf>,
    #[command(flatten)]
    comparison: Comparison,
    /// The options of the new node.
    #[command(flatten)]
    pub node: N,
}

impl<N: NodeOptions> RecoverSagas<N> {
    /// Runs the command. `setup` is the one that the program passes to [`Run::start_sagas`](crate::Run::start_sagas).
    ///
    /// # Errors
    /// The old node runs or its store is damaged, another source is newer, the options name peers, or a directory would be overwritten.
    pub fn run(&self, setup: Setup) -> Result<(), Error> {
        let directory = self.node.directory();
        let setup = setup.replicated_as(self.node.setup()?);
        let chosen = self.from.as_deref().unwrap_or(directory);
        self.comparison.run(None, |others| setup.plan_recovery(chosen, others))?;
        if self.comparison.plan {
            return Ok(());
        }
        let recover = |old: &Path, new: &Path| Ok(setup.recover(old, new)?.to_string());
        let report = match &self.from {
            Some(old) => recover(old, directory)?,
            None => recover_in_place(directory, recover)?,
        };
        conclude(&report, setup.options.identity);
        Ok(())
    }
}
