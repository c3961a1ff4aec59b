//! `cargo verify`: the command line that checks the protocols of quorate.

fn main() -> std::process::ExitCode {
    let mut registry = quorate_models::registry();
    registry.protocols.extend(quorate_models::generated::protocols());
    quorate_check::cli::main(&registry)
}
