//! The state that the survivor of a lost group lends to a recovery.

use quorate::replicated::backup::BackupFault;
use quorate_core::internal::sharding::{Loaded, Loader};

use crate::bench::{Item, List, filled, leader_with_every_part};

/// A survivor of a group of shards is loaded in this way, and sent to the node that recovers the group.
#[test]
fn a_lent_survivor_has_its_whole_log_and_its_position() {
    // These need two blocks of a backup.
    let large = Vec::from(["a", "b"].map(|letter| Item::Text(letter.repeat(600_000))));
    for (bench, mut items) in [leader_with_every_part(), (filled(&large, u64::MAX), large)] {
        let leader = bench.cluster.machine(bench.leader);
        let config = leader.config();
        let loaded = Loaded::new(List::default(), config, bench.cluster.disk(bench.leader)).unwrap();
        assert_eq!(loaded.last(), leader.raft().last());
        let mut file = Vec::new();
        let sent = loaded.back_up::<BackupFault>(|bytes| {
            file.extend(bytes);
            Ok(())
        });
        assert_eq!(sent, Ok(()));

        let receive = |bytes: &[u8]| {
            let mut loader = Loader::new(List::default(), config);
            bytes.chunks(50_000).try_for_each(|piece| loader.feed(piece))?;
            assert_eq!(loader.last(), Some(leader.raft().last()));
            loader.finish().map(|list| list.items)
        };
        items.retain(|item| !matches!(item, Item::Page(..)));
        assert!(receive(&file) == Ok(items));
        assert_eq!(receive(&file[..file.len() - 1]).err(), Some(BackupFault::Truncated));
    }
}
