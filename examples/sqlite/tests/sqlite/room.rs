//! The quota, with a database whose file does not shrink.

use example_support::{free_ports, wait};
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::{Cause, Error};
use sqlite_bank::on_redb::{Command, RedbBank};

const DISK_BYTES: u64 = 16 << 20;

fn transfer(to: String, amount: u32) -> Command {
    Command::Transfer { from: "bank".into(), to, amount, memo: String::new() }
}

#[test]
fn a_full_bank_on_redb_has_room_after_deletions() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("data");
    let mut setup =
        Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), format!("127.0.0.1:{}", free_ports(1)))]);
    setup.config.max_disk_bytes = DISK_BYTES;
    setup.create(&directory).unwrap();
    let bank = setup.start_on_disk::<RedbBank>(&directory, ()).unwrap();
    let file_bytes = || directory.join("quorate.state/1/bank.redb").metadata().unwrap().len();
    // Beside the reserve, three times such a file exceed the disk.
    let is_file_large = || file_bytes() > DISK_BYTES / 4;

    // Each tenth account will stay, so the file cannot shrink.
    let mut accounts = 0;
    wait("a full disk", || {
        loop {
            let name = format!("{accounts:05}{}", "x".repeat(7000));
            match bank.write(transfer(name, (accounts % 10 == 0).into())).wait() {
                Ok(_) => accounts += 1,
                Err(Error::NotApplied(Cause::DiskFull(_))) => return is_file_large().then_some(()),
                Err(_) => return None,
            }
        }
    });
    wait("the deletion", || bank.write(Command::CloseEmpty).wait().ok()).unwrap();
    wait("room", || bank.health().room_bytes.filter(|room| *room > DISK_BYTES / 16));
    assert!(is_file_large(), "the room has returned only once the file has shrunk");
    wait("a write", || bank.write(transfer("ada".into(), 1)).wait().ok()).unwrap();
    bank.shutdown();
    bank.join().unwrap();
}
