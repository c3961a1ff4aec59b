//! The progress of a running check: a live line on a terminal, and occasional lines in a log.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::check::Progress;
use crate::engine::{FIRST_PAUSE, LONGEST_PAUSE};
use crate::usage::Usage;

use super::Screen;
use super::table::{bytes, short_count};

/// A line on standard error that is redrawn while a check runs; hidden if standard error is not a terminal.
#[derive(Debug)]
pub(super) struct ProgressLine {
    bar: ProgressBar,
    title: String,
    started: Instant,
    /// When `log` last printed a line, or else when the check started.
    logged: Instant,
    /// How long `log` waits before it prints again. It doubles each time, up to `LONGEST_PAUSE`.
    pause: Duration,
}

impl ProgressLine {
    /// A line for `title`, drawn if `live`.
    pub(super) fn new(title: String, live: bool) -> Self {
        let target = if live { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(None, target);
        bar.set_style(
            ProgressStyle::with_template("{spinner} {wide_msg}")
                .unwrap_or_else(|_| ProgressStyle::default_spinner()),
        );
        bar.set_message(title.clone());
        bar.enable_steady_tick(Duration::from_millis(200));
        let started = Instant::now();
        Self { bar, title, started, logged: started, pause: FIRST_PAUSE }
    }

    /// Prints `text` after the title at growing intervals, unless stderr is a terminal with a live line. That
    /// way a CI job that gets killed still shows how far it got.
    pub(super) fn log(&mut self, screen: &mut Screen<'_>, text: impl FnOnce() -> String) {
        if self.logged.elapsed() >= self.pause {
            screen.print_progress(format_args!("{}: {}", self.title, text()));
            self.logged = Instant::now();
            self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Shows `text` after the title.
    pub(super) fn set_text(&self, text: &str) {
        self.bar.set_message(format!("{}  {text}", self.title));
    }

    /// Shows the progress of a check.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a rate"
    )]
    pub(super) fn update(&self, progress: &Progress) {
        let spent = self.started.elapsed().as_secs_f64();
        let (states, unique) = (progress.states.load(Relaxed), progress.unique.load(Relaxed));
        let expanded = progress.expanded.load(Relaxed);
        let frontier = unique.saturating_sub(expanded);
        // Estimate the time to expand the states queued so far, at the rate so far. They may lead to many
        // more, so this is not the time left for the whole search.
        let left = spent * frontier as f64 / expanded.max(1) as f64;
        let memory = match Usage::now().resident_bytes() {
            0 => String::new(),
            resident => format!(", {}", bytes(resident)),
        };
        self.bar.set_message(format!(
            "{}  {} of {} states, {}/s, depth {}, frontier {}{memory}, {:.0} s, about {:.0} s for the frontier",
            self.title,
            short_count(unique),
            short_count(states),
            short_count((states as f64 / spent.max(0.001)) as u64),
            progress.depth.load(Relaxed),
            short_count(frontier),
            spent,
            left,
        ));
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
