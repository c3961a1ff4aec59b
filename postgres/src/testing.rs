//! A temporary PostgreSQL server for tests: finds the installation, initialises a directory, starts and kills the server.
//!
//! The server listens only on a socket in its directory, which only its own user and root can reach. PostgreSQL refuses
//! to run as root, so if this process is root, the server runs as an unprivileged user.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use postgres::{Client, Config, NoTls};

/// The superuser of the server, and the name of the database.
const USER: &str = "postgres";
const DATABASE: &str = "postgres";
/// The server's `postgresql.conf`. Its memory is kept small so that it starts quickly. The durability
/// settings keep their defaults, so fsync is on.
const SETTINGS: &str = "listen_addresses = ''
unix_socket_permissions = 0700
max_prepared_transactions = 80
shared_buffers = 16MB
";
/// The users to run the server as if this process is root, in order of preference.
const UNPRIVILEGED_USERS: [&str; 2] = ["postgres", "nobody"];
/// How long a server may take to start, including recovery.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// An installation of PostgreSQL, and the user that runs it.
#[derive(Clone, Debug)]
pub struct Installation {
    binaries: PathBuf,
    /// The user and group that run the server. `None` if this process is not root.
    identity: Option<(u32, u32)>,
}

impl Installation {
    /// Finds an installation of PostgreSQL.
    ///
    /// # Errors
    /// There is none, or no user that can run it.
    pub fn find() -> Result<Self, String> {
        let binaries = candidates().into_iter().find(|dir| is_installed(dir)).ok_or(
            "PostgreSQL was not found on the PATH, in the directory of pg_config or in \
             /usr/lib/postgresql; to install it on Debian: `apt-get install postgresql`",
        )?;
        let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
        let identity = if is_root {
            let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
            let found = UNPRIVILEGED_USERS.iter().find_map(|name| identity_of(&users, name));
            Some(found.ok_or(
                "PostgreSQL does not run as root, and there is no user `postgres` or `nobody`: create one",
            )?)
        } else {
            None
        };
        Ok(Self { binaries, identity })
    }

    /// As [`find`](Self::find), for a test that is skipped without PostgreSQL: it then prints the reason.
    ///
    /// # Panics
    /// If there is no installation, and the environment has `CI=true`.
    #[must_use]
    pub fn for_test() -> Option<Self> {
        let skip = |reason: &String| {
            assert!(
                std::env::var_os("CI").is_none_or(|ci| ci != "true"),
                "CI=true, so no test is skipped: {reason}"
            );
            println!("skipped: {reason}");
        };
        Self::find().inspect_err(skip).ok()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.binaries.join(program));
        if let Some((user, group)) = self.identity {
            command.uid(user).gid(group);
        }
        command.stdin(Stdio::null());
        command
    }
}

fn is_installed(dir: &Path) -> bool {
    ["postgres", "initdb", "pg_ctl"].iter().all(|program| dir.join(program).is_file())
}

fn candidates() -> Vec<PathBuf> {
    let mut dirs: Vec<PathBuf> = std::env::var_os("PATH").iter().flat_map(std::env::split_paths).collect();
    if let Ok(output) = Command::new("pg_config").arg("--bindir").output() {
        dirs.push(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()));
    }
    let mut debian: Vec<PathBuf> = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    // Try the newest installed version first.
    debian.sort_by_key(|path| {
        let version =
            path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u32>().ok());
        std::cmp::Reverse(version)
    });
    dirs.extend(debian.into_iter().map(|path| path.join("bin")));
    dirs
}

/// Looks up the user id and group id of `name` in `users`, the contents of `/etc/passwd`.
fn identity_of(users: &str, name: &str) -> Option<(u32, u32)> {
    let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
    let mut fields = line.split(':').skip(2);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

/// A server and its directory. Dropping it stops the server.
#[derive(Debug)]
pub struct Server {
    installation: Installation,
    dir: PathBuf,
    process: Option<Child>,
    /// Child processes that a killed server has left behind.
    orphans: Vec<u32>,
}

impl Server {
    /// Creates the directory `dir`, initialises a server in it, and starts the server. If this process is root, other
    /// users must be able to enter the parent of `dir`.
    ///
    /// # Errors
    /// The step that failed.
    pub fn create(installation: &Installation, dir: &Path) -> Result<Self, String> {
        make_directory(dir, installation.identity).map_err(|error| format!("{}: {error}", dir.display()))?;
        let mut initdb = installation.command("initdb");
        initdb.current_dir(dir).arg("-D").arg(dir.join("data"));
        // Pass `--no-sync`, because a new database has no data to lose. The running server still fsyncs as
        // usual.
        initdb.args([
            "--username",
            USER,
            "--auth",
            "trust",
            "--encoding",
            "UTF8",
            "--no-locale",
            "--no-sync",
        ]);
        let done = initdb.output().map_err(|error| format!("cannot run initdb: {error}"))?;
        if !done.status.success() {
            return Err(format!("initdb failed: {}", String::from_utf8_lossy(&done.stderr)));
        }
        fs::write(dir.join("data/postgresql.conf"), SETTINGS)
            .map_err(|error| format!("{}: {error}", dir.display()))?;
        let mut server = Self {
            installation: installation.clone(),
            dir: dir.to_owned(),
            process: None,
            orphans: Vec::new(),
        };
        server.start()?;
        Ok(server)
    }

    /// Starts a stopped server, and waits until it accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(&mut self) -> Result<(), String> {
        let begun = Instant::now();
        while begun.elapsed() < START_TIMEOUT {
            let mut process = self.launch().map_err(|error| format!("cannot run PostgreSQL: {error}"))?;
            // Wait until the server accepts connections. It exits instead if children of a killed server
            // still use the directory. Then we kill those, and launch it again.
            while matches!(process.try_wait(), Ok(None)) && begun.elapsed() < START_TIMEOUT {
                if self.connect().is_ok() {
                    self.process = Some(process);
                    return Ok(());
                }
                thread::sleep(Duration::from_millis(20));
            }
            let _ = process.kill();
            let _ = process.wait();
            self.kill_orphans();
            thread::sleep(Duration::from_millis(50));
        }
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        let tail: Vec<&str> = log.lines().rev().take(10).collect();
        Err(format!("PostgreSQL does not start in {}: {tail:?}", self.dir.display()))
    }

    fn launch(&self) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(self.dir.join("log"))?;
        let mut command = self.installation.command("postgres");
        command.current_dir(&self.dir).arg("-D").arg(self.dir.join("data")).arg("-k").arg(&self.dir);
        command.stdout(log.try_clone()?).stderr(log).spawn()
    }

    /// Kills the server with SIGKILL. Its child processes end by themselves, or are killed at the next start.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            self.orphans = children_of(process.id());
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Kills the child processes that the killed server left behind. Most exit by themselves within a moment,
    /// but one that is waiting for another's lock never does.
    fn kill_orphans(&mut self) {
        let left = self.orphans.drain(..).filter(|&process| is_postgres(process));
        let left: Vec<String> = left.map(|process| process.to_string()).collect();
        if !left.is_empty() {
            let _ = Command::new("sh")
                .args(["-c", "kill -KILL \"$@\"", "sh"])
                .args(left)
                .stderr(Stdio::null())
                .status();
        }
    }

    /// The connection string of the database.
    #[must_use]
    pub fn database(&self) -> String {
        format!("host={} user={USER} dbname={DATABASE}", self.dir.display())
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// The server does not accept connections.
    pub fn connect(&self) -> Result<Client, postgres::Error> {
        Config::new().host_path(&self.dir).user(USER).dbname(DATABASE).connect(NoTls)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.process.is_some() {
            // Stop with `pg_ctl`, which unlike a kill waits for the child processes to exit. The caller may
            // be about to remove the directory.
            let mut stop = self.installation.command("pg_ctl");
            stop.current_dir(&self.dir).args(["stop", "--wait", "--mode=immediate", "--silent"]);
            let _ = stop
                .arg("-D")
                .arg(self.dir.join("data"))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
        }
        self.kill();
    }
}

/// The child processes of a process. Empty on systems without `/proc`.
fn children_of(parent: u32) -> Vec<u32> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(|&process| stat(process).is_some_and(|(_, parent_of_it)| parent_of_it == parent)).collect()
}

fn is_postgres(process: u32) -> bool {
    stat(process).is_some_and(|(name, _)| name == "postgres")
}

/// The name and the parent id of a process, from `/proc/ID/stat`, which has the format
/// `ID (NAME) STATE PARENT ..`.
fn stat(process: u32) -> Option<(String, u32)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (id_and_name, rest) = stat.rsplit_once(") ")?;
    let (_, name) = id_and_name.split_once('(')?;
    Some((name.to_owned(), rest.split(' ').nth(1)?.parse().ok()?))
}

/// Creates a directory that belongs to the user of the server, and that others cannot read.
fn make_directory(dir: &Path, identity: Option<(u32, u32)>) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    if let Some((user, group)) = identity {
        chown(dir, Some(user), Some(group))?;
    }
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_matched_by_its_full_name() {
        let users = "root:x:0:0::/root:/bin/sh\npostgresx:x:7:8::/:/bin/sh\npostgres:x:101:104::/var:/bin/sh\nbroken:x\n";
        assert_eq!(identity_of(users, "postgres"), Some((101, 104)));
        assert_eq!((identity_of(users, "nobody"), identity_of(users, "broken")), (None, None));
    }
}
