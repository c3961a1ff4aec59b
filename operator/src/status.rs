//! The command `status`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crate::Error;
use crate::error::cannot;
use crate::output::Ticker;
use crate::protocol::{Call, Request, Response, unexpected};
use crate::report::Report;

/// The pause between two polls of a node.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Shows whether a running node is ready, its leader, the members, its connections, and problems with its certificate.
///
/// Only the leader knows the lag and the last contact of every member.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Status {
    /// The directory of the node.
    #[arg(long)]
    dir: PathBuf,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
    /// Waits until the node runs and is ready, and fails after this time. With 0 it checks once.
    #[arg(long, value_name = "TIME", value_parser = crate::parse_seconds)]
    wait: Option<Duration>,
}

impl Status {
    /// Runs the command.
    ///
    /// # Errors
    /// The node does not answer, or is not ready within `--wait`.
    pub fn run(&self) -> Result<(), Error> {
        let (begun, mut ticker) = (Instant::now(), Ticker::default());
        let patience = self.wait.unwrap_or_default();
        let (text, report) = loop {
            match ask(&self.dir) {
                result if begun.elapsed() >= patience => break result?,
                Ok((text, report)) if report.ready => break (text, report),
                Ok((_, report)) => ticker.show(format_args!("waiting: {}", report.detail)),
                Err(error @ Error::Refused(_)) => return Err(error),
                Err(error) => ticker.show(format_args!("waiting: {error}")),
            }
            thread::sleep(PAUSE);
        };
        self.write(&text, &report).map_err(cannot("print the status"))?;
        match self.wait {
            Some(time) if !report.ready => {
                let seconds = time.as_secs_f64();
                Err(Error::TimedOut(format!("the node is not ready after {seconds} s: {}", report.detail)))
            }
            _ => Ok(()),
        }
    }

    fn write(&self, text: &str, report: &Report) -> io::Result<()> {
        let text = if self.json { &serde_json::to_string(report)? } else { text.trim_end() };
        io::stdout().write_all(format!("{text}\n").as_bytes())
    }
}

/// Asks the node that runs in `directory` for its health. Returns it as text for people, and as a `Report`
/// for programs.
pub(crate) fn ask(directory: &Path) -> Result<(String, Report), Error> {
    match Call::start(directory, &Request::Status, ANSWER_TIMEOUT)?.response()? {
        Response::Status { text, report } => Ok((text, *report)),
        _ => Err(unexpected()),
    }
}
