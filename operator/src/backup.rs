//! The commands `backup` and `verify`. The node streams a backup over the socket and the command writes the
//! file, so the node never writes to a path that a client has chosen.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, BackupInfo, Inspection};

use crate::Error;
use crate::error::cannot;
use crate::output::{Ticker, log, print};
use crate::protocol::{Call, Request, Response, SILENCE_TIMEOUT, unexpected};

/// The length of the magic number at the start of a backup, which tells a plain backup from a sharded one.
#[cfg(feature = "sharding")]
const MAGIC_BYTES: u64 = 8;

/// Writes a backup of a running cluster to a new file or to the standard output, through any node.
///
/// The file holds every write that was acknowledged before the command began. It appears only once it is complete and verified.
/// It is not encrypted, and only its owner can read it.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Backup {
    /// The file to create, or `-` for the standard output. That is verified too, but discard it if the command fails.
    file: PathBuf,
    /// The directory of a running node.
    #[arg(long)]
    dir: PathBuf,
}

impl Backup {
    /// Runs the command.
    ///
    /// # Errors
    /// The file exists or cannot be written, or the node does not reach a majority.
    pub fn run(&self) -> Result<(), Error> {
        if self.file.as_os_str() == "-" { self.write_to_stdout() } else { self.write_file() }
    }

    fn write_to_stdout(&self) -> Result<(), Error> {
        let mut output = io::stdout().lock();
        if output.is_terminal() {
            let problem = "the standard output is a terminal, which would corrupt a backup: redirect it, and with \
                           `kubectl exec` or `docker exec`, omit -t";
            return Err(Error::Invalid(problem.to_owned()));
        }
        let info = Download::start(&self.dir, &mut output, "to the standard output")?.run(describe)?;
        log(format_args!("wrote the backup to the standard output: {info}"));
        Ok(())
    }

    fn write_file(&self) -> Result<(), Error> {
        let (file, parent) = (&self.file, parent(&self.file));
        let failed = cannot(format!("write {}", file.display()));
        if file.symlink_metadata().is_ok() {
            return Err(Error::Exists(file.clone()));
        }
        let target = parent.canonicalize().map_err(&failed)?;
        if self.dir.canonicalize().is_ok_and(|node| target.starts_with(node)) {
            return Err(
                format!("{} is inside the node's directory: choose another disk", file.display()).into()
            );
        }
        // Write to a temporary file, and rename it once it is verified. If the command is killed, that file
        // is left behind, so give it a name that shows what it is.
        let name = file.file_name().unwrap_or_default();
        let partial = tempfile::Builder::new().prefix(name).suffix(".partial").tempfile_in(parent);
        let mut partial = partial.map_err(&failed)?;
        let download = Download::start(&self.dir, &mut partial, file.display())?;
        download.run(|bytes| io::copy(bytes, &mut io::sink()).map_err(&failed))?;
        partial.as_file().sync_all().map_err(&failed)?;
        let info = verify(partial.path())?;
        partial.persist_noclobber(file).map_err(|refused| failed(refused.error))?;
        sync_directory(parent).map_err(&failed)?;
        print(format_args!("wrote {}: {info}", file.display()));
        Ok(())
    }
}

/// A reader for the backup that the node streams to us. Like `tee`, it also writes everything that is read to
/// `output`.
struct Download<'a> {
    call: Call,
    output: &'a mut dyn Write,
    /// What we are doing with `output`, such as "write FILE", for error messages.
    action: String,
    /// How many bytes of the current chunk we have yet to read. The node announces each chunk's length before
    /// sending it. `None` once it has reported the end of the backup.
    announced: Option<u64>,
    received: u64,
    ticker: Ticker,
    /// The real cause of a failed `read`. We keep it here for `run` to return, because the consumer would
    /// report a bare `io::Error` as a problem with the backup file.
    failure: Option<Error>,
}

impl<'a> Download<'a> {
    fn start(directory: &Path, output: &'a mut dyn Write, name: impl Display) -> Result<Self, Error> {
        let call = Call::start(directory, &Request::Backup, SILENCE_TIMEOUT)?;
        log("waiting for a majority to confirm the latest write");
        Ok(Self {
            call,
            output,
            action: format!("write {name}"),
            announced: Some(0),
            received: 0,
            ticker: Ticker::default(),
            failure: None,
        })
    }

    /// Passes the download to `consume`, which must read it to the end or fail, and then flushes `output`.
    fn run<T>(mut self, consume: impl FnOnce(&mut dyn Read) -> Result<T, Error>) -> Result<T, Error> {
        let consumed = consume(&mut self).map_err(|error| self.failure.take().unwrap_or(error))?;
        self.output.flush().map_err(cannot(&self.action))?;
        Ok(consumed)
    }

    fn pass_on(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        while self.announced == Some(0) {
            self.announced = match self.call.response()? {
                Response::Bytes(bytes) => Some(bytes),
                Response::Done => None,
                _ => return Err(unexpected()),
            };
        }
        let Some(announced) = self.announced else { return Ok(0) };
        let count = buffer.len().min(usize::try_from(announced).unwrap_or(usize::MAX));
        let piece = &mut buffer[..count];
        let read = self.call.0.read_exact(piece).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other(
                "it has closed the connection: check that it runs, and read the output without long pauses",
            ),
            _ => error,
        });
        read.map_err(cannot("read the backup from the node"))?;
        self.output.write_all(piece).map_err(cannot(&self.action))?;
        self.announced = Some(announced - count as u64);
        self.received += count as u64;
        self.ticker.show(format_args!("received {} bytes", self.received));
        Ok(count)
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.pass_on(buffer).map_err(|error| {
            self.failure = Some(error);
            io::ErrorKind::Other.into()
        })
    }
}

/// Checks that a backup is complete and undamaged, and shows its origin. Or inspects the store of a stopped node.
///
/// For a store it shows the last entry that a recovery would reach, and each damaged part with its remedy. Nothing is changed.
///
/// It does not check the database of a state on disk. An intact backup has any damage that the database had when it was copied.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Verify {
    /// The backup, or the directory of the node.
    file: PathBuf,
}

impl Verify {
    /// Runs the command.
    ///
    /// # Errors
    /// The file cannot be read, or is not an intact backup. The store is open or damaged.
    pub fn run(&self) -> Result<(), Error> {
        if self.file.is_dir() {
            return inspect(&self.file);
        }
        print(format_args!("{} is intact: {}", self.file.display(), verify(&self.file)?));
        Ok(())
    }
}

fn inspect(directory: &Path) -> Result<(), Error> {
    let inspection = Inspection::of(directory).map_err(BackupError::Store)?;
    print(&inspection);
    let database = directory.join("quorate.state");
    if database.exists() {
        print(format_args!(
            "The database in {} was not read, and may be damaged: check it with its own tools, and compare it with another node.",
            database.display()
        ));
    }
    #[cfg(feature = "sharding")]
    if quorate::driver::sharding::Setup::exists(directory) {
        quorate::driver::sharding::Setup::saved_layout(directory).map_err(BackupError::Store)?;
    }
    if inspection.flaws.is_empty() { Ok(()) } else { Err(Error::Damaged(directory.to_owned())) }
}

/// Verifies the backup file at `path`, and returns a description of it for the user.
fn verify(path: &Path) -> Result<String, Error> {
    let file = File::open(path).map_err(cannot(format!("read {}", path.display())))?;
    log("verifying the checksum");
    describe(&mut BufReader::new(file))
}

/// Verifies a plain or a sharded backup, and returns a description of it. `input` may be a stream that cannot
/// be rewound, so we peek at the magic number and then chain it back in front.
#[cfg(feature = "sharding")]
fn describe(input: &mut dyn Read) -> Result<String, Error> {
    let mut magic = Vec::new();
    Read::take(&mut *input, MAGIC_BYTES).read_to_end(&mut magic).map_err(cannot("read the backup"))?;
    let whole = magic.as_slice().chain(input);
    Ok(match BackupInfo::verify(magic.as_slice()) {
        Err(BackupError::NotABackup) => quorate::driver::sharding::verify_backup(whole)?.to_string(),
        _ => BackupInfo::verify(whole)?.to_string(),
    })
}

#[cfg(not(feature = "sharding"))]
fn describe(input: &mut dyn Read) -> Result<String, Error> {
    Ok(BackupInfo::verify(input)?.to_string())
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Fsyncs `directory`, so that files created or renamed in it survive a crash. This does nothing on systems
/// other than Unix, where a directory cannot be opened as a file.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}
