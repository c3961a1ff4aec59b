//! Fuzzing of backups and of disaster recovery, from any state that faults leave behind.

use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::replicated::back_up_unread;
use quorate::raft::StoreId;
use quorate::replicated::backup::{
    BackupFault, BackupStep, BackupSummary, BackupVerifier, NewCluster, Restoration, RestorationStep,
};
use quorate::replicated::{Config, Member};
use quorate_check::fuzz::Outcome;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;

use super::service::{Service, arbitrary_config};
use crate::replicated::counter::page;
use crate::replicated::{Counter, Node};
use crate::targets::cluster::{Checked, Cluster, DiskOf, Workload};

const VERIFIED: &str = "a backup passes its verification, with the summary of its writer";
const DAMAGE: &str = "a damaged backup is neither verified nor restored";
const RESTORED: &str = "a restored cluster begins with the state of the backup";
const RECOVERED: &str = "a recovered cluster has every command that the survivor had applied and stored";

const FOUNDER: NodeId = NodeId(0);

/// What the operator does, and what happens to the file.
#[derive(Clone, Copy, arbitrary::Arbitrary)]
struct Plan {
    transport: u8,
    node: u8,
    piece_bytes: u8,
    unix_seconds: u32,
    damage: Damage,
}

#[derive(Clone, Copy, arbitrary::Arbitrary)]
enum Damage {
    Flip { at: u16, bit: u8 },
    Cut { at: u16 },
    Append(u8),
}

/// Runs a cluster under faults. Then backs up one node and recovers from its disk, and runs both new clusters.
///
/// # Errors
/// The violated property.
#[inline]
pub fn backup(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok((plan, service)) = arbitrary_start(&mut u) else { return Ok(0) };
    let disks = vec![DiskOf::<Node>::default(); to_usize(service.nodes)];
    let mut old = Cluster::start(service, disks, plan.transport)?;
    old.run_with_faults(&mut u)?;
    let host = &old.hosts[usize::from(plan.node) % old.hosts.len()];
    let replica = host.node.machine();
    let (file, summary) = match back_up(replica, plan) {
        Ok(written) => written,
        Err(BackupFault::NothingApplied) if replica.applied().0 == 0 => return Ok(0),
        Err(fault) => return Err(format!("the backup fails: {fault}")),
    };
    ensure(verify(&file, plan) == Ok(summary), VERIFIED)?;

    let mut config = old.workload.config.clone();
    config.raft.cluster = ClusterId(2);
    config.raft.voters = vec![FOUNDER];
    let new_cluster = new_cluster(&config, plan).map_err(|fault| fault.to_string())?;
    let from_backup = || Restoration::from_backup(new_cluster.clone(), Counter::default(), None);
    check_damage(from_backup(), &file, plan)?;
    let disk = restore(from_backup(), &file, plan).map_err(|fault| format!("the restore fails: {fault}"))?;
    let state = &replica.state().0;
    let restored = run_founder(old.workload.succeeded_by(config.clone(), state.clone()), disk)?;
    // The new cluster has added one write of its own.
    ensure(restored.history.len() == state.len() + 1, RESTORED)?;

    let recovery = Restoration::from_survivor(new_cluster, Counter::default(), &host.disk);
    match restore(recovery, &[], plan) {
        Ok(disk) => {
            let recovered = run_founder(old.workload.succeeded_by(config, Vec::new()), disk)?;
            // A node applies an entry once a majority has stored it, so only a sole voter must have it on its own disk.
            let is_sole_voter = old.workload.nodes == 1;
            ensure(!is_sole_voter || recovered.history.starts_with(state), RECOVERED)?;
        }
        Err(BackupFault::Empty) if old.workload.nodes > 1 => {}
        Err(fault) => return Err(format!("the recovery fails: {fault}")),
    }
    Ok(1 + state.len() as u64)
}

fn arbitrary_start(u: &mut Unstructured<'_>) -> Drawn<(Plan, Service)> {
    let plan = u.arbitrary()?;
    let nodes = *u.choose(&[1, 3])?;
    Ok((plan, Service::new(arbitrary_config(u, nodes)?, nodes)))
}

#[inline]
fn back_up(replica: &Node, plan: Plan) -> Result<(Vec<u8>, BackupSummary), BackupFault> {
    let mut writer = back_up_unread(replica, Duration::from_secs(plan.unix_seconds.into()))?;
    let mut file = Vec::new();
    loop {
        match writer.next_step(&replica.status())? {
            BackupStep::Write(bytes) => file.extend(bytes),
            BackupStep::ReadPage(number) => {
                writer.add_page(page(replica.state().1.sealed[to_usize(number)]).into());
            }
            BackupStep::Done(summary) => return Ok((file, summary)),
        }
    }
}

fn pieces(file: &[u8], plan: Plan) -> impl Iterator<Item = &[u8]> {
    file.chunks(usize::from(plan.piece_bytes) + 1)
}

fn verify(file: &[u8], plan: Plan) -> Result<BackupSummary, BackupFault> {
    let mut verifier = BackupVerifier::default();
    pieces(file, plan).try_for_each(|piece| verifier.feed(piece))?;
    verifier.finish()
}

#[inline]
fn check_damage(restoration: Restoration<'_, Counter>, file: &[u8], plan: Plan) -> Checked {
    let mut damaged = file.to_vec();
    match plan.damage {
        Damage::Flip { at, bit } => damaged[usize::from(at) % file.len()] ^= 1 << (bit % 8),
        Damage::Cut { at } => damaged.truncate(usize::from(at) % file.len()),
        Damage::Append(byte) => damaged.push(byte),
    }
    Ok(ensure(verify(&damaged, plan).is_err() && restore(restoration, &damaged, plan).is_err(), DAMAGE)?)
}

fn new_cluster(config: &Config, plan: Plan) -> Result<NewCluster, BackupFault> {
    let founder = Member { me: FOUNDER, config: config.clone().into() };
    let unix_time = Duration::from_secs(plan.unix_seconds.into());
    NewCluster::new(founder, &DiskOf::<Node>::default(), StoreId(9), unix_time, Service::MESSAGE_BYTES)
}

/// Returns the new store.
#[inline]
fn restore(
    mut restoration: Restoration<'_, Counter>,
    file: &[u8],
    plan: Plan,
) -> Result<DiskOf<Node>, BackupFault> {
    let mut disk = DiskOf::<Node>::default();
    let mut pieces = pieces(file, plan);
    loop {
        match restoration.next_step()? {
            RestorationStep::Read => restoration.feed(pieces.next().unwrap_or_default()),
            RestorationStep::Write(records) => {
                for record in records {
                    disk.apply(record).expect("the records of a restoration fit an empty store");
                }
            }
            RestorationStep::Report(..) => {}
            RestorationStep::Done(_) => return Ok(disk),
        }
    }
}

/// Runs the only node of a new cluster until it has applied a write.
#[inline]
fn run_founder(service: Service, disk: DiskOf<Node>) -> Result<Service, String> {
    let mut cluster = Cluster::start(service, vec![disk], 0)?;
    cluster.run(&mut Unstructured::new(&[]))?;
    Ok(cluster.workload)
}
