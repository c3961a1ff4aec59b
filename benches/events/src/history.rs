//! One node with a long history: its memory, and the speed of appends, reads and a restart.

use std::collections::VecDeque;
use std::time::Instant;

use quorate::driver::events::EventNode;
use quorate::events::{EventPosition, NewEvent, StreamVersion};

use crate::{EVENT_BYTES, Outcome};

const STREAMS: u64 = 10_000;
const IN_FLIGHT: usize = 1024;

pub(crate) fn run(events: u64) -> Outcome {
    let directory = tempfile::tempdir()?;
    let (node, tenth) = (EventNode::open(&directory)?, events.div_ceil(10));
    println!("{STREAMS} streams in turn, one event of {EVENT_BYTES} bytes an append, {IN_FLIGHT} in flight");
    let mut pending = VecDeque::new();
    for part in 0..10 {
        let began = Instant::now();
        for number in part * tenth..(part + 1) * tenth {
            let (stream, version) =
                (format!("account-{}", number % STREAMS), StreamVersion(number / STREAMS));
            pending.push_back(node.append(&stream, version, [NewEvent::new("Changed", [b'x'; EVENT_BYTES])]));
            if pending.len() == IN_FLIGHT {
                pending.pop_front().ok_or("no append is pending")?.wait()?;
            }
        }
        pending.drain(..).try_for_each(|reply| reply.wait().map(drop))?;
        let rate = tenth as f64 / began.elapsed().as_secs_f64();
        println!(
            "{:>9} events: {rate:>7.0} appends/s, peak memory {} MB",
            (part + 1) * tenth,
            peak_megabytes()?
        );
    }
    node.close()?;
    drop(node);

    let (began, events) = (Instant::now(), 10 * tenth);
    let node = EventNode::open(&directory)?;
    assert_eq!(node.last_position().wait()?, EventPosition(events));
    println!("a restart: {:.1?}", began.elapsed());

    let began = Instant::now();
    let read = node.read_stream("account-0", StreamVersion::EMPTY, usize::MAX).wait()?.len() as u64;
    assert_eq!(read, events.div_ceil(STREAMS));
    println!("one stream of {read} events: {:.1?}", began.elapsed());

    let began = Instant::now();
    for (position, event) in (1..=events).zip(node.subscribe(EventPosition::START)) {
        assert_eq!(event?.position.0, position);
    }
    let rate = events as f64 / began.elapsed().as_secs_f64();
    println!("a subscriber catches up: {rate:.0} events/s, peak memory {} MB", peak_megabytes()?);
    Ok(node.close()?)
}

/// The highest resident size of this process, on Linux.
fn peak_megabytes() -> Outcome<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1024 / 1_000_000)
}
