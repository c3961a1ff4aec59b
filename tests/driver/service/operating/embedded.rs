//! The driver and an event loop of the user restore each other's backups.

use std::time::Duration;

use quorate::driver::MemoryStore;
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, StoreId};
use quorate::replicated::backup::{BackupStep, BackupWriter, NewCluster, Restoration, RestorationStep};
use quorate::replicated::{Config, Member, Notice, Replica, Request};
use quorate::testing::{Cluster, Node};

use super::{Host, NEW, OLD, PAGE_KEY, Shelf, put, read};

const ME: NodeId = NodeId(1);
const NOW: Duration = Duration::from_secs(1_800_000_000);

fn restore_purely(file: &[u8]) -> Cluster<Replica<Shelf>> {
    let member = Member { me: ME, config: Config::new(raft::Config::new(NEW, [ME])).into() };
    let mut disk = Image::default();
    let new = NewCluster::new(member.clone(), &disk, StoreId(99), NOW, usize::MAX).unwrap();
    let mut restoration = Restoration::from_backup(new, Shelf::default(), None);
    restoration.feed(file);
    loop {
        match restoration.next_step().unwrap() {
            RestorationStep::Read => restoration.feed(&[]),
            RestorationStep::Write(records) => {
                records.into_iter().for_each(|record| disk.apply(record).unwrap());
            }
            RestorationStep::Report(..) => {}
            RestorationStep::Done(_) => break,
        }
    }
    let mut cluster = Cluster::new(1);
    cluster.add_node(Node::with_disk(ME, member, disk, 0));
    cluster.advance(Duration::from_secs(1));
    cluster
}

fn back_up_purely(cluster: &mut Cluster<Replica<Shelf>>) -> Vec<u8> {
    cluster.request(ME, Request::Backup { id: RequestId(1), unix_time: NOW });
    let answer = cluster.expect_notice(ME, |notice| notice.request().is_some());
    let Notice::BackupReady { permit, .. } = answer else { panic!("{answer:?}") };
    let mut writer = BackupWriter::new(cluster.machine(ME), permit).unwrap();
    let mut file = Vec::new();
    loop {
        match writer.next_step(&cluster.machine(ME).status()).unwrap() {
            BackupStep::Write(bytes) => file.extend(bytes),
            BackupStep::ReadPage(page) => {
                cluster.request(ME, Request::ReadPage { id: RequestId(1), page });
                let answer = cluster.expect_notice(ME, |notice| notice.request().is_some());
                let Notice::Page { data, .. } = answer else { panic!("{answer:?}") };
                writer.add_page(data);
            }
            BackupStep::Done(_) => return file,
        }
    }
}

#[test]
fn a_state_moves_from_the_driver_to_the_core_and_back() {
    let host = Host::new(OLD, 1);
    let first = host.create(host.setup(&[]));
    put(&first, 7, 3);
    put(&first, PAGE_KEY, 2);
    let values = read(&first).values;
    let mut file = Vec::new();
    first.backup_to(&mut file, |_, _| {}).unwrap();

    let mut second = restore_purely(&file);
    assert_eq!(second.machine(ME).state().values, values);
    let file = back_up_purely(&mut second);

    let host = Host::new(ClusterId(3), 1);
    let mut store = MemoryStore::new();
    let restored = host.setup(&[]).restore_with::<Shelf>(&file[..], &mut store, |_, _| {}).unwrap();
    let third = host.setup(&[]).start_with::<Shelf>(store.reopen()).unwrap();
    assert_eq!(restored.source.cluster, NEW);
    assert_eq!(read(&third).values, values);
    assert_eq!(*third.read_page(0).wait().unwrap(), *b"xx");
}
