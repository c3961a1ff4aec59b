//! A *salvage* builds a backup from the stores of stopped nodes, for when the map's group is lost. [`Claims`]
//! decides which replica supplies each key.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::backup_file::{self, Reader, Writer, add_claims, check_application};
use super::saved::LayoutFile;
use super::{RecoveryError, Setup, ShardBackup, Sharded};
use crate::driver::runtime::files;
use crate::driver::service::tenancy::Tenancy;
use crate::driver::service::{BackupError, RecoveryPlan, RecoverySource, SourceVerdict};
use crate::driver::store::StoreError;
use crate::driver::store::wal_store::{DamagedPart, Flaw, Inspection, Remains};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    BackupHeader, Block, Claims, Loaded, Remedy, Saved, admits_backup, is_own_backup,
};
use crate::replicated::backup::BackupFault;
use crate::sharding::{Group, KeyRange, Layout, MAP, ShardMap};

/// What a [salvage](Setup::salvage_from) reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SalvageSources {
    /// The directories of stopped nodes.
    pub directories: Vec<PathBuf>,
    /// The latest backup. It supplies the keys of which the directories have only an older copy, or none.
    pub backup: Option<PathBuf>,
    /// The groups that count as sources although they have [retired](ShardBackup::retired). Their keys may have been changed or
    /// deleted since.
    pub retired: Vec<GroupId>,
}

impl SalvageSources {
    /// These directories alone.
    #[must_use]
    pub fn new(directories: &[impl AsRef<Path>]) -> Self {
        let directories = directories.iter().map(|directory| directory.as_ref().to_owned()).collect();
        Self { directories, backup: None, retired: Vec::new() }
    }
}

impl Setup {
    /// After the loss of the map: writes the new file `backup` from the `directories` of stopped nodes, which are only read. Then
    /// [restore](super::Node::restore) it into a new cluster. This call blocks, and holds the state of one group in memory.
    ///
    /// Each key comes from its newest replica, whose whole log is applied. Acknowledged writes that had reached none of these disks
    /// are lost, and writes with an unknown outcome may take effect. Keys without any replica are [missing](ShardBackup::missing).
    ///
    /// Keys are [skipped](ShardBackup::retired) if any directory shows that their group has retired, or has given them away. Other
    /// replicas may be old too, so pass your latest backup to [`salvage_from`](Self::salvage_from).
    ///
    /// A damaged replica counts up to its damage, as one that lags. The result lists that [damage](ShardBackup::damage). It also names
    /// the members whose directories it has [not seen](ShardBackup::unseen).
    ///
    /// **Experimental**, as the [other calls](super::Node::restore) of disaster recovery.
    ///
    /// # Errors
    /// [`RecoveryError`]: a node still runs, a store is unreadable or of another cluster, or `backup` exists.
    pub fn salvage<S: Sharded>(
        &self,
        directories: &[impl AsRef<Path>],
        backup: impl AsRef<Path>,
    ) -> Result<ShardBackup, RecoveryError> {
        self.salvage_from::<S>(&SalvageSources::new(directories), backup)
    }

    /// As [`salvage`](Self::salvage), with further sources. It writes the new `file`.
    ///
    /// # Errors
    /// As for a salvage, and if the backup among the sources is damaged, of another cluster, or
    /// [incomparable](RecoveryError::Incomparable).
    pub fn salvage_from<S: Sharded>(
        &self,
        sources: &SalvageSources,
        file: impl AsRef<Path>,
    ) -> Result<ShardBackup, RecoveryError> {
        backup_file::create(file.as_ref(), &|file| self.salvage_to::<S>(sources, file))
    }

    /// Which of the `sources` a [salvage](Self::salvage_from) would use. Nothing is written.
    ///
    /// # Errors
    /// As for a salvage.
    pub fn plan_salvage<S: Sharded>(&self, sources: &SalvageSources) -> Result<RecoveryPlan, RecoveryError> {
        let stores = self.open_stores::<S>(&sources.directories)?;
        let claims = self.survey::<S>(sources, &stores)?.claims;
        let mut plan = claims.plan(Remedy::Salvage);
        plan.sources.extend(claims.unseen_members(&stores.nodes()).into_iter().map(describe_unseen));
        Ok(plan)
    }

    fn salvage_to<S: Sharded>(
        &self,
        sources: &SalvageSources,
        output: &mut dyn Write,
    ) -> Result<ShardBackup, RecoveryError> {
        let stores = self.open_stores::<S>(&sources.directories)?;
        let Survey { claims, replicas, sections } = self.survey::<S>(sources, &stores)?;
        if let Some(replica) = claims.incomparable() {
            return Err(RecoveryError::Incomparable(Box::new(replica.clone())));
        }
        let mut won = claims.settle(Remedy::Salvage);
        let retired = claims.retired();
        if won.is_empty() {
            return Err(if retired.is_empty() {
                BackupFault::Empty.into()
            } else {
                RecoveryError::OnlyRetired(retired)
            });
        }
        // Load each chosen replica a second time. The survey did not keep their states, because they may not
        // all fit into memory together.
        let prototype: S = self.service.empty_state().map_err(BackupError::Setup)?;
        let mut writer = Writer::begin(output, stores.header.clone())?;
        for (place, (store, group)) in replicas {
            let Some(shards) = won.remove(&place) else { continue };
            writer.add(&Block::Section(shards))?;
            self.load(&prototype, store, group)?.back_up(|bytes| writer.add(&Block::Data(bytes)))?;
        }
        if let Some(path) = sources.backup.as_ref().filter(|_| !won.is_empty()) {
            copy_sections(path, &mut |number| won.remove(sections.get(&number)?), &mut writer)?;
        }
        let mut backup = writer.finish()?;
        backup.damage =
            stores.opened.iter().flat_map(|(_, it)| &it.flaws).filter_map(describe_loss).collect();
        backup.retired = retired;
        backup.unseen = claims.unseen_members(&stores.nodes());
        Ok(backup)
    }

    fn survey<'a, S: Sharded>(
        &self,
        sources: &SalvageSources,
        stores: &'a Stores,
    ) -> Result<Survey<'a>, RecoveryError> {
        let Stores { opened, header, layout } = stores;
        let prototype: S = self.service.empty_state().map_err(BackupError::Setup)?;
        let unix_time = self.service.options.runtime.wall_time();
        let mut claims = Claims::of_all_keys(layout.clone(), sources.retired.clone());
        let mut replicas = BTreeMap::new();
        for (directory, (store, inspection)) in sources.directories.iter().zip(opened) {
            for group in inspection.replicas.iter().filter_map(|it| it.group).filter(|group| *group != MAP) {
                let mut source = describe(directory, inspection, group);
                let loaded = match self.load(&prototype, store, group) {
                    Err(BackupFault::Empty) if source.remark.is_some() => {
                        claims.list(source);
                        continue;
                    }
                    Err(BackupFault::Empty) => continue,
                    Err(_) if layout.is_retired(group) && !sources.retired.contains(&group) => continue,
                    loaded => loaded?,
                };
                source.last = Some(loaded.last());
                source.age = store.replica_unchanged_since(group).map(|time| unix_time.saturating_sub(time));
                let state = loaded.into_state();
                let place = claims.list(source);
                claims.add_replica(place, group, &state).map_err(RecoveryError::Obstructed)?;
                replicas.insert(place, (store, group));
            }
        }
        let admit = |backup: &BackupHeader| {
            check_application::<S>(backup)?;
            if !admits_backup(layout, header.cluster, header.identity, backup) {
                return Err(RecoveryError::ForeignBackup { found: backup.cluster, own: header.cluster });
            }
            Ok(is_own_backup(header.cluster, header.identity, backup))
        };
        let sections = match &sources.backup {
            Some(path) => add_claims(path, &prototype, &self.service.config, unix_time, &admit, &mut claims)?,
            None => BTreeMap::new(),
        };
        Ok(Survey { claims, replicas, sections })
    }

    fn load<S: Sharded>(
        &self,
        prototype: &S,
        store: &Remains,
        group: GroupId,
    ) -> Result<Loaded<Group<S>>, BackupFault> {
        Loaded::new(Group::new(prototype.empty()), &self.service.config, &store.replica(group))
    }

    /// The layout in this store's replica of the map, or an empty layout if the store has no readable replica
    /// of it.
    fn layout_of_map(&self, store: &Remains) -> Layout {
        let map = Loaded::new(ShardMap::default(), &self.service.config, &store.replica(MAP));
        map.map(|map| map.into_state().layout().clone()).unwrap_or_default()
    }

    /// Opens the stores in `directories`, and checks that they belong to the same cluster and have the
    /// name and the partitioning of `S`.
    fn open_stores<S: Sharded>(&self, directories: &[PathBuf]) -> Result<Stores, RecoveryError> {
        let mut opened = Vec::new();
        let mut layout = Layout::default();
        let mut cluster = None;
        let mut identity = None;
        for directory in directories {
            let (store, inspection) = Remains::of_host(directory).map_err(BackupError::Store)?;
            Tenancy::check(directory, S::APPLICATION).map_err(BackupError::Store)?;
            let owner = inspection.identity;
            let saved = match LayoutFile::open(directory).and_then(|file| file.read()) {
                // The file `layout` is corrupt or missing. The store may still hold the last copy of a shard,
                // so use it anyway, with the layout from its replica of the map if it has one.
                Err(StoreError::Damaged { .. } | StoreError::Missing { .. }) => {
                    Saved { layout: self.layout_of_map(&store), ..Saved::new(0, Vec::new()) }
                }
                saved => saved.map_err(BackupError::Store)?,
            };
            let shown = saved.affiliation.and_then(|it| it.identity);
            if *cluster.get_or_insert(owner.cluster) != owner.cluster
                || shown.is_some_and(|it| *identity.get_or_insert(it) != it)
            {
                return Err(RecoveryError::OtherCluster(directory.into()));
            }
            if saved.layout.shard_count() > 0 && saved.layout.partitioning() != S::PARTITIONING {
                return Err(RecoveryError::OtherPartitioning(saved.layout.partitioning()));
            }
            if saved.layout.epoch() > layout.epoch() {
                layout = saved.layout;
            }
            opened.push((store, inspection));
        }
        let header = BackupHeader {
            cluster: cluster.ok_or(BackupFault::Empty)?,
            identity,
            application: S::APPLICATION.to_owned(),
            partitioning: S::PARTITIONING,
            unix_seconds: self.service.options.runtime.wall_time().as_secs(),
        };
        Ok(Stores { opened, header, layout })
    }
}

/// The opened stores of one cluster's stopped nodes.
struct Stores {
    opened: Vec<(Remains, Inspection)>,
    header: BackupHeader,
    /// The newest layout that any of them has.
    layout: Layout,
}

impl Stores {
    fn nodes(&self) -> Vec<NodeId> {
        self.opened.iter().map(|(_, inspection)| inspection.identity.node).collect()
    }
}

/// The result of reading all sources: which keys each one claims, and where to read it again.
struct Survey<'a> {
    claims: Claims,
    /// The store and the group of each replica, keyed by its index in `claims`.
    replicas: BTreeMap<usize, (&'a Remains, GroupId)>,
    /// For each section of the backup, by its number in the file, its index in `claims`.
    sections: BTreeMap<usize, usize>,
}

/// Copies sections from the backup in `path` to `writer`. Given a section's number, `won` returns the keys
/// that the section supplies, or `None` to skip it.
fn copy_sections(
    path: &Path,
    won: &mut dyn FnMut(usize) -> Option<Vec<KeyRange>>,
    writer: &mut Writer<'_>,
) -> Result<(), RecoveryError> {
    let mut file = files::open(path)?;
    let (mut reader, _) = Reader::open(&mut file)?;
    while reader.next_section()?.is_some() {
        let Some(shards) = won(reader.sections) else { continue };
        writer.add(&Block::Section(shards))?;
        while let Some(bytes) = reader.next_data()? {
            writer.add(&Block::Data(bytes))?;
        }
    }
    Ok(())
}

/// Describes a replica for the recovery plan. The caller adds its log position and age after loading it.
fn describe(directory: &Path, inspection: &Inspection, group: GroupId) -> RecoverySource {
    let mut flaws = inspection.flaws.iter().filter(|flaw| flaw.group.is_none_or(|damaged| damaged == group));
    let mut source = RecoverySource::default();
    source.name = directory.display().to_string();
    source.cluster = Some(inspection.identity.cluster);
    source.group = Some(group);
    source.remark = flaws.find_map(describe_loss);
    source
}

fn describe_unseen(node: NodeId) -> RecoverySource {
    let mut source = RecoverySource::default();
    source.name = node.to_string();
    source.remark = Some("if its disk exists, add its directory".to_owned());
    source.verdict = SourceVerdict::Unseen;
    source
}

/// Describes a corrupt part of a store for the operator. Returns `None` if the salvage loses nothing by it:
/// the part belongs to the map, or holds entries that a snapshot covers.
fn describe_loss(flaw: &Flaw) -> Option<String> {
    match (flaw.part, flaw.group) {
        (DamagedPart::CoveredEntries, _) | (_, Some(MAP)) => None,
        (_, Some(group)) => Some(format!("{group}: {}", flaw.finding)),
        (_, None) => Some(flaw.finding.clone()),
    }
}
