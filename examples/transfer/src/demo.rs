//! The demonstration: transfers money while processes are killed, and shows that none is lost.

use std::fmt::Write as _;
use std::io::Read;
use std::thread;
use std::time::{Duration, Instant};

use quorate_postgres::testing::Installation;

use crate::cluster::{Bank, Cluster, Process, TIMEOUT};
use crate::protocol::{Answer, Request};
use crate::{lines, print_line};

/// Runs the demonstration.
///
/// # Errors
/// PostgreSQL was not found, or a process did not start.
pub fn run(stay: bool) -> Result<(), String> {
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let installation = Installation::find()?;
    print_line("Starting two PostgreSQL servers, a bank on each, and a coordinator ...");
    let mut cluster = Cluster::start(&installation, &program)?;
    cluster.open_accounts(Bank::A, [("alice", 100), ("carol", 100)])?;
    cluster.open_accounts(Bank::B, [("bob", 100)])?;
    print_balances(&cluster, "at first")?;

    transfer(&cluster, "rent", "a/alice", "b/bob", 70);
    transfer(&cluster, "rent", "a/alice", "b/bob", 70);
    print_line("    The same id is the same transfer: it happened once.");
    transfer(&cluster, "too-much", "a/alice", "b/bob", 70);
    transfer(&cluster, "within", "a/carol", "a/alice", 5);
    print_line("    Only one bank takes part, so the commit takes one phase.");

    print_line("kill -9: bank b");
    cluster.kill_node(Process::Bank(Bank::B));
    transfer(&cluster, "bank-is-down", "a/alice", "b/bob", 10);
    restart(&mut cluster, Process::Bank(Bank::B))?;

    kill_coordinator_under_load(&mut cluster)?;

    print_line("kill -9: the PostgreSQL server of bank a, which then starts again");
    cluster.server_mut(Bank::A).kill();
    cluster.server_mut(Bank::A).start()?;
    transfer(&cluster, "after-all", "a/carol", "b/bob", 20);

    await_settled(&cluster)?;
    print_balances(&cluster, "at last, nothing is left prepared")?;
    if stay {
        wait_for_stdin(&cluster);
    }
    Ok(())
}

/// Kills the coordinator during transfers, and shows what clients learn when they ask again.
fn kill_coordinator_under_load(cluster: &mut Cluster) -> Result<(), String> {
    let coordinator = cluster.client_address(Process::Coordinator);
    print_line("kill -9: the coordinator, with ten transfers in progress");
    let clients: Vec<_> = (0..10)
        .map(|n| {
            let line = format!("transfer in-progress-{n} b/bob a/carol 1");
            thread::spawn(move || ask(coordinator, &line))
        })
        .collect();
    thread::sleep(Duration::from_millis(25));
    cluster.kill_node(Process::Coordinator);
    let answered = clients.into_iter().filter_map(|client| client.join().ok()?.ok()).count();
    let mut prepared = 0;
    for bank in Bank::BOTH {
        prepared += prepared_at(cluster, bank)?;
    }
    print_line(&format!(
        "    {answered} of 10 were answered; {prepared} transactions are prepared in the databases, in doubt"
    ));
    restart(cluster, Process::Coordinator)?;
    for n in 0..10 {
        transfer(cluster, &format!("in-progress-{n}"), "b/bob", "a/carol", 1);
    }
    Ok(())
}

fn restart(cluster: &mut Cluster, process: Process) -> Result<(), String> {
    print_line(&format!("    {} starts again", process.name()));
    cluster.start_node(process, &[])?;
    cluster.await_node(process)
}

/// Sends a transfer to the coordinator, and prints the answer.
fn transfer(cluster: &Cluster, id: &str, from: &str, to: &str, amount: i64) {
    let line = format!("transfer {id} {from} {to} {amount}");
    match ask(cluster.client_address(Process::Coordinator), &line) {
        Ok(answer) => print_line(&format!("{line}: {answer}")),
        Err(error) => print_line(&format!("{line}: {error}")),
    }
}

fn ask(address: std::net::SocketAddr, line: &str) -> Result<Answer, String> {
    let request: Request = line.parse().map_err(|malformed| format!("{malformed}"))?;
    lines::ask(address, &request, lines::ASK_TIMEOUT).map_err(|error| format!("no answer: {error}"))
}

/// Waits until no transaction is prepared in either database.
fn await_settled(cluster: &Cluster) -> Result<(), String> {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT {
        if prepared_at(cluster, Bank::A)? == 0 && prepared_at(cluster, Bank::B)? == 0 {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(50));
    }
    Err("timeout: some transactions are still prepared".to_owned())
}

fn prepared_at(cluster: &Cluster, bank: Bank) -> Result<i64, String> {
    let row = cluster.connect(bank)?.query_one("SELECT count(*) FROM pg_prepared_xacts", &[]);
    Ok(row.map_err(|error| error.to_string())?.get(0))
}

fn print_balances(cluster: &Cluster, when: &str) -> Result<(), String> {
    let (mut line, mut sum) = (String::new(), 0);
    for bank in Bank::BOTH {
        let rows = cluster.connect(bank)?.query("SELECT name, balance FROM account ORDER BY name", &[]);
        for row in rows.map_err(|error| error.to_string())? {
            let (name, balance): (String, i64) = (row.get(0), row.get(1));
            let _ = write!(line, "{}/{name} {balance}, ", bank.name());
            sum += balance;
        }
    }
    print_line(&format!("{when}: {line}{sum} in all"));
    Ok(())
}

fn wait_for_stdin(cluster: &Cluster) {
    print_line("The cluster runs until standard input closes (Ctrl-D). Try this in another terminal:");
    print_line(&format!(
        "    transfer ask {} transfer my-first a/alice b/bob 1",
        cluster.client_address(Process::Coordinator)
    ));
    print_line(&format!(
        "    transfer ask {} settle my-first",
        cluster.client_address(Process::Bank(Bank::A))
    ));
    for bank in Bank::BOTH {
        print_line(&format!("    psql '{}'", cluster.server(bank).database()));
    }
    let mut ignored = [0; 64];
    while std::io::stdin().read(&mut ignored).is_ok_and(|read| read > 0) {}
}
