//! Starts a storage and three candidates, pauses the primary, and resumes it after the failover.

use std::{env, fs};

use example_support::{Processes, free_ports};

use crate::Result;

pub(crate) fn run() -> Result {
    let (directory, port) = (tempfile::tempdir()?, free_ports(4).to_string());
    let processes = Processes::new(env::current_exe()?, directory.path());
    let path = directory.path().to_str().ok_or("the temporary directory has no UTF-8 name")?;
    processes.start("storage", ["storage", path, &port])?;
    processes.wait("the storage", || processes.log("storage").contains("listens").then_some(()))?;
    let candidates = ["1", "2", "3"];
    for id in candidates {
        processes.start(id, ["candidate", path, &port, id])?;
    }
    let last_token = |log: String| log.rsplit_once("token ")?.1.split_once('\n')?.0.parse::<u64>().ok();
    processes.wait("a write", || last_token(processes.log("storage")))?;

    fs::write(directory.path().join("pause"), "")?;
    let old = processes
        .wait("the pause", || candidates.into_iter().find(|id| processes.log(id).contains("pauses")))?;
    let token = last_token(processes.log(old));
    println!("Candidate {old} is the primary, and is paused.");
    processes.wait("the failover", || (last_token(processes.log("storage")) > token).then_some(()))?;
    println!("A standby has taken over. Candidate {old} resumes.");

    processes.wait("the refusal", || {
        processes.signal(old, "CONT").ok()?;
        processes.log(old).split_once("pauses")?.1.contains("is below").then_some(())
    })?;
    for name in candidates.into_iter().chain(["storage"]) {
        processes.log(name).lines().for_each(|line| println!("{name:>9}: {line}"));
    }
    println!("The storage has refused the old primary.");
    Ok(())
}
