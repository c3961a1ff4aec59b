//! Two users edit one text.

use std::time::Duration;

use quorate::crdt::List;
use quorate::driver::crdt::SyncedCrdt;
use quorate::id::NodeId;

use super::setup_of;

type Text = SyncedCrdt<List<char>>;

fn shown(text: &Text) -> String {
    text.read(|list| list.iter().collect())
}

/// Ann types at the start of the text, after Bob has read it and before he replaces the number.
#[test]
fn a_splice_under_the_driver_replaces_what_was_read() {
    crate::scenario(0..3).run(async |sim| {
        let nodes = sim.nodes(2, |boot| Ok(setup_of(boot).open::<List<char>>(boot.directory())?));
        let [ann, bob] = [1, 2].map(|id| nodes.get(NodeId(id)));
        let type_at_start = async |letters: &str| {
            let ops = ann.call(async |text| text.read(|list| list.splice_ops(0..0, letters.chars()))).await;
            ann.call(async |text| text.change_all(ops.unwrap().unwrap()).await).await.unwrap().unwrap();
            sim.sleep(Duration::from_secs(5)).await;
        };
        ann.started().await;
        bob.started().await;
        type_at_start("[000]").await;

        let ops = bob.call(async |text| text.read(|list| list.splice_ops(1..4, "123".chars()))).await;
        type_at_start("no. ").await;
        assert_eq!(bob.call(async |text| shown(text)).await.unwrap(), "no. [000]");
        bob.call(async |text| text.change_all(ops.unwrap().unwrap()).await).await.unwrap().unwrap();

        sim.sleep(Duration::from_secs(5)).await;
        for node in [&ann, &bob] {
            assert_eq!(node.call(async |text| shown(text)).await.unwrap(), "no. [123]");
        }
    });
}
