//! The cost of a write beside 10,000 idle subscribers and consumers, and beside none.

use std::time::{Duration, Instant};

use quorate::driver::events::{EventNode, Subscription};
use quorate::events::broker::{GroupConfig, MessageId};
use quorate::events::{EventPosition, ExpectedVersion, NewEvent};
use tokio::runtime::Runtime;

use crate::{EVENT_BYTES, Outcome};

/// Of each kind: streams, topics and groups.
const IDLE: usize = 3334;

pub(crate) fn run(writes: u64) -> Outcome {
    let directory = tempfile::tempdir()?;
    let node = EventNode::open(&directory)?;
    let names: Vec<_> = (0..IDLE).map(|number| format!("idle/{number}")).collect();
    for name in &names {
        node.declare_group(name, GroupConfig::new(name)).wait()?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let alone = runtime.block_on(measure(&node, writes))?;

    for name in &names {
        read(&runtime, node.subscribe_stream(name, EventPosition::START));
        read(&runtime, node.subscribe_topics::<u64>(name, MessageId::START));
        read(&runtime, node.consume::<u64>(name, 1));
    }
    // The subscribers first find that there is nothing to read.
    runtime.block_on(async { tokio::time::sleep(Duration::from_secs(3)).await });
    let beside = runtime.block_on(measure(&node, writes))?;
    let ratio = beside.as_secs_f64() / alone.as_secs_f64();
    println!(
        "an append and a publish: {alone:.1?} alone, {beside:.1?} beside {} idle readers, ratio {ratio:.2}",
        3 * IDLE
    );
    Ok(node.close()?)
}

fn read<T: Send + 'static, E: Send + 'static>(runtime: &Runtime, mut subscription: Subscription<T, E>) {
    runtime.spawn(async move { while subscription.recv().await.is_some() {} });
}

/// The mean time of one append and one publish. It shares its thread with the readers, so it pays for their wake-ups.
async fn measure(node: &EventNode, writes: u64) -> Outcome<Duration> {
    let producer = node.producer();
    let began = Instant::now();
    for number in 0..writes {
        node.append("busy", ExpectedVersion::Any, [NewEvent::new("Changed", [b'x'; EVENT_BYTES])]).await?;
        producer.publish("busy", &number).await?;
    }
    Ok(began.elapsed().div_f64(writes.max(1) as f64))
}
