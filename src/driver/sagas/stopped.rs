//! Reads the sagas in the store of a stopped node.

use std::path::Path;
use std::sync::Arc;

use super::definition::Catalog;
use super::{Filter, Report, Setup, Status};
use crate::config::Member;
use crate::driver::event_loop::error::StartError;
use crate::driver::store::wal_store::StoreReader;
use crate::durable::Recover;
use crate::saga::workflow::{Cell, Config, Engine, Entry};

impl Setup {
    /// Lists the sagas in the store of a stopped node, in the order of their start: for example after a cluster has lost its majority.
    /// It calls no step and changes no file. The node cannot start meanwhile.
    ///
    /// **A replica may lag, and may hold entries that never committed.** So a saga may be missing, or further than its report, and the
    /// start of a listed one may have failed. Ask the other systems by the [call keys](Report::call_key) before you act.
    ///
    /// The setup need not be replicated. Its definitions only show which steps were skipped, and no saga is reported as paused.
    ///
    /// # Errors
    /// A definition is invalid, the node runs, or the directory holds no intact store of sagas. Of a damaged store,
    /// nothing is listed: read that of another replica.
    pub fn list_stored(
        &self,
        directory: impl AsRef<Path>,
        filter: Filter,
    ) -> Result<Vec<Report>, StartError> {
        list(self.catalog().map_err(StartError::Options)?, directory.as_ref(), filter)
    }
}

fn list(catalog: Catalog, directory: &Path, filter: Filter) -> Result<Vec<Report>, StartError> {
    let engine = read_engine(Config::clone(&catalog.config), directory)?;
    let catalog = Arc::new(Catalog { runs_sagas: false, ..catalog });
    let mut sagas: Vec<_> = engine.sagas().cloned().collect();
    if filter == Filter::All {
        sagas.extend(engine.archived_sagas());
        sagas.sort_by_key(|saga| saga.id);
        // A crash during archiving can leave a saga in both the journal and the archive.
        sagas.dedup_by_key(|saga| saga.id);
    } else {
        sagas.retain(|saga| saga.ended_at.is_none());
    }
    let reports =
        sagas.into_iter().map(|saga| Report { saga: Arc::new(saga), catalog: Arc::clone(&catalog) });
    let needs_operator = |report: &Report| matches!(report.status(), Status::Stuck | Status::Held);
    Ok(reports.filter(|report| filter != Filter::NeedsOperator || needs_operator(report)).collect())
}

fn read_engine(mut config: Config, directory: &Path) -> Result<Engine, StartError> {
    let store = StoreReader::<Cell, Entry>::open(directory).map_err(StartError::Store)?;
    let owner = store.identity();
    config.cluster = owner.cluster;
    let config = Arc::new(config);
    // Detect the store of a replica by its first cell, which belongs to Raft and does not decode as an
    // engine's `Cell`. The engine's records must then be extracted from the Raft log.
    if crate::durable::DurableState::cell(&store, crate::durable::IDENTITY).is_err() {
        drop(store);
        let replica = StoreReader::open(directory).map_err(StartError::Store)?;
        let image = crate::internal::on_raft::stored_image::<Engine>(&replica)?;
        return Ok(Engine::recover(Member { me: Setup::ENGINE, config }, &image, 0)?);
    }
    Ok(Engine::recover(Member { me: owner.node, config }, &store, 0)?)
}
