//! The service and its sagas in one process. The first order starts by itself. Its step waits for the file `gate`, and
//! then inserts the number 7. The file `crash` stops the service alone.

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use quorate::driver::sagas::{Failure, Saga, Sagas, Setup, Step};
use quorate::driver::service::Service;
use quorate_operator::{ColocatedCommand, ColocatedRun, Command, Error, NodeOptions};

use super::{Numbers, Options};

static NUMBERS: OnceLock<Service<Numbers>> = OnceLock::new();

#[derive(clap::Subcommand)]
pub(super) enum Both {
    Run(ColocatedRun<Options>),
    /// Starts each node with the call that its own page of the manual shows.
    RunApart(ColocatedRun<Options>),
    #[command(flatten)]
    Service(Command<Options>),
    #[command(flatten)]
    Sagas(ColocatedCommand),
}

fn insert(step: Step<PathBuf>) -> Result<(), Failure> {
    eprintln!("the step waits");
    while !step.input.with_file_name("gate").exists() {
        thread::sleep(Duration::from_millis(10));
    }
    Ok(NUMBERS.wait().write(7).wait()?)
}

pub(super) fn main(both: Both) -> Result<(), Error> {
    let order = Saga::new("order").blocking_pivot("insert", insert).at_most_once();
    let mut setup = Setup::new().with(&order);
    setup.options.limits.stop_timeout = Duration::from_secs(60);
    match both {
        Both::Run(run) => {
            let nodes = run.start(&NUMBERS, setup)?;
            serve(&run, nodes.service(), nodes.sagas(), order);
            nodes.join()
        }
        Both::RunApart(run) => {
            let server = run.service.start()?;
            NUMBERS.get_or_init(|| server.service().clone());
            let mounted = run.sagas().start_sagas(setup)?;
            serve(&run, server.service(), mounted.node(), order);
            mounted.join().and(server.join())
        }
        Both::Service(command) => command.run::<Numbers>(),
        Both::Sagas(command) => command.run(setup),
    }
}

fn serve(run: &ColocatedRun<Options>, service: &Service<Numbers>, sagas: &Sagas, order: Saga<PathBuf>) {
    let directory = run.service.node.directory().to_owned();
    let (service, sagas) = (service.clone(), sagas.clone());
    thread::spawn(move || {
        while service.read(()).wait().is_err()
            || sagas.start_or_get(&order, "first", &directory).wait().is_err()
        {
            thread::sleep(Duration::from_millis(10));
        }
        while !directory.with_file_name("crash").exists() {
            thread::sleep(Duration::from_millis(10));
        }
        service.shutdown_now();
    });
    // The pipe closes however the test ends.
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1);
    });
}
