//! Three processes: they share a list, one is cut off, all go on, and they agree again.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::print_line;

/// The timeout of each wait. It is long, so that a slow machine does not fail.
const PATIENCE: Duration = Duration::from_secs(60);

struct Process {
    child: Child,
    stdin: ChildStdin,
}

struct Demo {
    processes: Vec<Process>,
    changes: Receiver<(usize, String)>,
    /// What each process shows.
    lists: [String; 3],
}

pub(crate) fn run() -> Result<(), String> {
    let directory = tempfile::tempdir().map_err(|error| format!("no temporary directory: {error}"))?;
    let mut demo = Demo::start(directory.path())?;
    print_line("Three processes share a list.");
    demo.tell(0, "add milk")?;
    demo.wait(|lists| lists.iter().all(|list| list == "[ ] milk"))?;
    demo.tell(1, "add bread")?;
    demo.wait(|lists| lists.iter().all(|list| list == "[ ] milk, [ ] bread"))?;
    demo.tell(2, "top bread")?;
    demo.wait(|lists| lists.iter().all(|list| list == "[ ] bread, [ ] milk"))?;

    print_line("\nProcess 3 is cut off. All go on.");
    demo.tell(2, "cut")?;
    demo.tell(2, "add coffee")?;
    demo.tell(2, "remove milk")?;
    demo.tell(0, "done milk")?;
    demo.tell(1, "remove bread")?;
    demo.wait(|[one, two, three]| one == "[x] milk" && two == one && three == "[ ] bread, [ ] coffee")?;

    print_line(
        "\nThe network works again. The milk stays, because the removal had not seen that it was bought.",
    );
    demo.tell(2, "heal")?;
    demo.wait(|lists| lists.iter().all(|list| list == "[ ] coffee, [x] milk"))?;
    print_line("\nAll agree.");
    demo.stop()
}

impl Demo {
    fn start(directory: &std::path::Path) -> Result<Self, String> {
        let addresses = free_addresses()?;
        let (sender, changes) = channel();
        let processes = (0..3).map(|at| start(at, &addresses, directory, sender.clone()));
        let processes = processes.collect::<Result<_, String>>()?;
        Ok(Self { processes, changes, lists: Default::default() })
    }

    fn tell(&mut self, process: usize, command: &str) -> Result<(), String> {
        print_line(&format!("  process {}: {command}", process + 1));
        let process = self.processes.get_mut(process).ok_or("there are three processes")?;
        writeln!(process.stdin, "{command}").map_err(|error| format!("a process has ended: {error}"))
    }

    /// Shows every change, until `reached` holds.
    fn wait(&mut self, reached: impl Fn(&[String; 3]) -> bool) -> Result<(), String> {
        let until = Instant::now() + PATIENCE;
        while !reached(&self.lists) {
            let left = until.saturating_duration_since(Instant::now());
            let (process, list) =
                self.changes.recv_timeout(left).map_err(|_| "the lists did not change as expected")?;
            if let Some(shown) = self.lists.get_mut(process) {
                *shown = list;
            }
            let [one, two, three] = &self.lists;
            print_line(&format!("    1: {one:<24} | 2: {two:<24} | 3: {three}"));
        }
        Ok(())
    }

    /// Closes the processes' stdin, so that they end.
    fn stop(self) -> Result<(), String> {
        for Process { mut child, stdin } in self.processes {
            drop(stdin);
            let status = child.wait().map_err(|error| error.to_string())?;
            if !status.success() {
                return Err(format!("a process failed: {status}"));
            }
        }
        Ok(())
    }
}

fn free_addresses() -> Result<[SocketAddr; 3], String> {
    let free = || {
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .and_then(|listener| Ok((listener.local_addr()?, listener)))
    };
    let (one, two, three) = (free(), free(), free());
    let address = |free: std::io::Result<(SocketAddr, TcpListener)>| {
        free.map(|(address, _)| address).map_err(|error| format!("no free port: {error}"))
    };
    Ok([address(one)?, address(two)?, address(three)?])
}

fn start(
    at: usize,
    addresses: &[SocketAddr; 3],
    directory: &std::path::Path,
    changes: Sender<(usize, String)>,
) -> Result<Process, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(program);
    command.args(["node", "--id", &(at + 1).to_string(), "--dir"]).arg(directory.join(at.to_string()));
    for (other, address) in addresses.iter().enumerate() {
        if other == at {
            command.args(["--listen", &address.to_string()]);
        } else {
            command.args(["--peer", &format!("{}={address}", other + 1)]);
        }
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| format!("cannot start a process: {error}"))?;
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let (Some(stdin), Some(stdout)) = (stdin, stdout) else {
        return Err("a process has no pipes".to_owned());
    };
    thread::spawn(move || {
        let lines = BufReader::new(stdout).lines().map_while(Result::ok);
        lines.map(|line| changes.send((at, line))).take_while(Result::is_ok).for_each(drop);
    });
    Ok(Process { child, stdin })
}
