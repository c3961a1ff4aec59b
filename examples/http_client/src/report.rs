//! Goodput and latency: the live table, the summary and the chart.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use quorate::driver::admission::Status;
use tokio::time::Instant;

use crate::server::{PHASE_SECONDS, PHASES, Phase, SECONDS, phase};

/// The calls of one client: the second in which each ended, its milliseconds, and whether it succeeded.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<(u32, u32, bool)>>>);

impl Log {
    pub async fn record(self, start: Instant, due: Instant, call: impl Future<Output = bool>) {
        let succeeded = call.await;
        let entry = (start.elapsed().as_secs() as u32, due.elapsed().as_millis() as u32, succeeded);
        self.0.lock().unwrap().push(entry);
    }

    /// The successes in a second, and the 99th percentile of the time until any result.
    fn measure(&self, seconds: Range<u32>) -> [u32; 2] {
        let mut calls: Vec<_> =
            self.0.lock().unwrap().iter().copied().filter(|it| seconds.contains(&it.0)).collect();
        calls.sort_by_key(|(_, millis, _)| *millis);
        let goodput = calls.iter().filter(|(.., succeeded)| *succeeded).count() / seconds.len();
        [goodput as u32, calls.get(calls.len() * 99 / 100).map_or(0, |(_, millis, _)| *millis)]
    }
}

pub fn print_header() {
    println!("{:15} | without policy | with policy", "");
    println!("second server   | good/s  p99 ms | good/s  p99 ms  breaker  running waiting budget");
}

pub fn print_second(second: u32, logs: &[Log; 2], status: Status) {
    let Status { breaker: Some(breaker), running, waiting, retries: Some(budget), .. } = status else {
        return;
    };
    let (row, breaker) = (row(second..second + 1, logs), format!("{breaker:?}"));
    println!("{row}  {breaker:8} {running:7} {waiting:7} {budget:6}");
}

pub fn print_summary(logs: &[Log; 2]) {
    println!("\nby phase:");
    for first in (0..SECONDS).step_by(PHASE_SECONDS as usize) {
        println!("{}", row(first..first + PHASE_SECONDS, logs));
    }
}

fn row(seconds: Range<u32>, logs: &[Log; 2]) -> String {
    let cells = logs
        .each_ref()
        .map(|log| log.measure(seconds.clone()))
        .map(|[good, p99]| format!("{good:6} {p99:7}"));
    format!("{:6} {:8} | {}", seconds.start, format!("{:?}", phase(seconds.start)), cells.join(" | "))
}

pub fn chart(logs: &[Log; 2]) -> String {
    let clients = [("without policy", "#c2410c"), ("with policy", "#1d4ed8")];
    let x = |second: u32| 50 + second * 700 / SECONDS;
    let text = |x: u32, y: u32, anchor: &str, text: &str| {
        format!("<text x='{x}' y='{y}' text-anchor='{anchor}'>{text}</text>")
    };
    let mut svg = vec![
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 780 510' font-family='sans-serif' font-size='13'>".into(),
        "<rect width='780' height='510' fill='white'/>".into(),
    ];
    for (first, phase) in (0..).step_by(PHASE_SECONDS as usize).zip(PHASES) {
        let (left, width) = (x(first), x(PHASE_SECONDS) - x(0));
        if phase != Phase::Healthy {
            svg.push(format!(
                "<rect x='{left}' y='5' width='{width}' height='455' fill='#f1f1f1' stroke='white'/>"
            ));
        }
        svg.push(text(left + width / 2, 22, "middle", &format!("{phase:?}")));
        svg.push(text(left, 478, "middle", &format!("{first} s")));
    }
    let panels =
        [("goodput: successful calls per second", 240, 100), ("p99 latency of all calls, ms", 460, 250)];
    for (panel, (title, bottom, step)) in panels.into_iter().enumerate() {
        let series =
            logs.each_ref().map(|log| Vec::from_iter((0..SECONDS).map(|at| log.measure(at..at + 1)[panel])));
        let top = series.iter().flatten().fold(step, |top, value| top.max(*value));
        let y = |value: u32| bottom - value * 170 / top;
        svg.push(text(x(0), bottom - 184, "start", title));
        for value in (0..=top).step_by(step as usize) {
            svg.push(format!("<path d='M{} {}H{}' stroke='#ccc'/>", x(0), y(value), x(SECONDS)));
            svg.push(text(x(0) - 6, y(value) + 4, "end", &value.to_string()));
        }
        for (values, (_, colour)) in series.into_iter().zip(clients) {
            let points: String = (0..)
                .zip(values)
                .map(|(at, it)| format!("{},{} ", x(at).midpoint(x(at + 1)), y(it)))
                .collect();
            svg.push(format!("<polyline points='{points}' fill='none' stroke='{colour}' stroke-width='2'/>"));
        }
    }
    for (left, (name, colour)) in [270, 420].into_iter().zip(clients) {
        svg.push(format!("<path d='M{left} 496h20' stroke='{colour}' stroke-width='2'/>"));
        svg.push(text(left + 26, 500, "start", name));
    }
    svg.join("\n") + "\n</svg>\n"
}
