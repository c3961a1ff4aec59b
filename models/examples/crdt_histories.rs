//! Explores random histories of each replicated type, longer ones than the exhaustive search does.
//!
//! ```sh
//! cargo run --profile checks -p quorate-models --example crdt_histories -- HISTORIES CHANGES SEED
//! ```

use std::process::ExitCode;

use quorate_check::crdt::Bounds;
use quorate_check::simulate::to_usize;
use quorate_models::crdt::types::random_histories;

fn main() -> ExitCode {
    let numbers: Result<Vec<u64>, _> = std::env::args().skip(1).map(|number| number.parse()).collect();
    let Ok(&[histories, changes, seed]) = numbers.as_deref() else {
        eprintln!("pass three numbers: the histories of each type, the changes in each, and a seed");
        return ExitCode::FAILURE;
    };
    let mut code = ExitCode::SUCCESS;
    let bounds = Bounds { replicas: 4, changes: to_usize(changes) };
    random_histories(bounds, seed, histories, |name, found| match found {
        Ok(explored) => println!("{name}: {} histories, {} states", explored.histories, explored.states),
        Err(violation) => {
            println!("{name}: {violation}");
            code = ExitCode::FAILURE;
        }
    });
    code
}
