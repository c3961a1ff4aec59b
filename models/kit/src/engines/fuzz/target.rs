//! Macros that define fuzz targets.

use std::env;
use std::ffi::OsString;
use std::process::Command;

use super::Outcome;

/// The options of libFuzzer that [`fuzz_target!`](crate::fuzz_target) supplies, with their values.
const DEFAULT_OPTIONS: [(&str, &str); 2] = [("-len_control=", "0"), ("-timeout=", "10")];

/// Those of [`DEFAULT_OPTIONS`] that `arguments` lack.
fn missing_options(arguments: &[OsString]) -> Vec<String> {
    let is_given = |name: &str| arguments.iter().any(|it| it.as_encoded_bytes().starts_with(name.as_bytes()));
    DEFAULT_OPTIONS
        .iter()
        .filter(|(name, _)| !is_given(name))
        .map(|(name, value)| format!("{name}{value}"))
        .collect()
}

/// libFuzzer reads its options only from the command line, which safe code cannot edit. So if an option is missing, we
/// start the program again with it. This runs before libFuzzer has done anything.
///
/// # Panics
/// If the program cannot be started.
#[doc(hidden)]
pub fn restart_with_default_options() {
    let arguments: Vec<_> = env::args_os().collect();
    let missing = missing_options(&arguments);
    // With musl, Rust does not know the arguments of a program whose `main` is not its own.
    let Some((program, given)) = arguments.split_first().filter(|_| !missing.is_empty()) else { return };
    let mut command = Command::new(program);
    command.args(missing).args(given);
    #[cfg(unix)]
    let error = std::os::unix::process::CommandExt::exec(&mut command);
    #[cfg(not(unix))]
    let error = match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    };
    panic!("cannot restart {} with libFuzzer's options: {error}", program.display());
}

/// A fuzz target: its name, and the function that runs it on a fuzzer's input.
pub type Target = (&'static str, fn(&[u8]) -> Outcome);

/// Defines functions that fuzz the machines of a protocol: `step`, `recovery`, `state` and `data`. If there are several
/// machines, the first byte of an input selects one.
///
/// Also defines `targets`: the fuzz targets of the module, with the name of the protocol before that of the function.
///
/// ```ignore
/// fuzz_targets!("commit": OneCoordinator, OneParticipant; step, recovery, state, data, world);
/// ```
///
/// The functions are `#[inline]`: they are generic and large, and so compiled only where they are called.
#[macro_export]
macro_rules! fuzz_targets {
    ($protocol:literal: $($subject:ty),+; $($target:ident),+) => {
        /// Feeds arbitrary inputs to one machine: see [`quorate_check::fuzz::steps`].
        ///
        /// # Errors
        /// The violated property.
        #[inline]
        pub fn step(bytes: &[u8]) -> Result<$crate::fuzz::Tally, String> {
            $crate::fuzz::one_of(bytes, &[$($crate::fuzz::steps::<$subject>),+])
        }

        /// Recovers one machine from an arbitrary disk: see [`quorate_check::fuzz::recovery()`].
        ///
        /// # Errors
        /// The violated property.
        #[inline]
        pub fn recovery(bytes: &[u8]) -> Result<$crate::fuzz::Tally, String> {
            $crate::fuzz::one_of(bytes, &[$($crate::fuzz::recovery::<$subject>),+])
        }

        /// Decodes the whole state of one machine: see [`quorate_check::fuzz::state()`].
        ///
        /// # Errors
        /// The violated property.
        #[inline]
        pub fn state(bytes: &[u8]) -> $crate::fuzz::Outcome {
            $crate::fuzz::one_of(bytes, &[$($crate::fuzz::state::<$subject>),+])
        }

        /// Decodes messages, records and the data of traces: see [`quorate_check::fuzz::data`].
        ///
        /// # Errors
        /// The violated property.
        #[inline]
        pub fn data(bytes: &[u8]) -> $crate::fuzz::Outcome {
            $crate::fuzz::one_of(bytes, &[$($crate::fuzz::data::<$subject>),+])
        }

        /// The fuzz targets of this module.
        #[must_use]
        #[inline]
        pub fn targets() -> &'static [$crate::fuzz::Target] {
            &[$((concat!($protocol, "_", stringify!($target)), |bytes| $target(bytes).map(u64::from))),+]
        }
    };
}

/// Defines the entry point of a fuzz target: a file of `fuzz/fuzz_targets/` needs nothing else. The argument is a
/// function that returns an error if a property is violated, such as [`steps`](super::steps).
///
/// ```ignore
/// #![no_main]
/// quorate_check::fuzz_target!(quorate_check::fuzz::steps::<AnyMachine<Counter>>);
/// ```
///
/// The package of the targets depends on `libfuzzer-sys`. The target runs with `-len_control=0` and `-timeout=10`, unless
/// its command line sets them. Otherwise libFuzzer would begin with inputs of a few bytes, which hold few events, and would wait
/// 20 minutes for a step that never returns.
#[macro_export]
macro_rules! fuzz_target {
    ($run:expr) => {
        ::libfuzzer_sys::fuzz_target!(
            init: $crate::fuzz::restart_with_default_options(),
            |bytes: &[u8]| $crate::fuzz::assert_ok($run(bytes))
        );
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_that_the_user_omits_are_supplied() {
        let missing =
            |arguments: &[&str]| missing_options(&Vec::from_iter(arguments.iter().map(OsString::from)));
        assert_eq!(missing(&["target", "-timeout_exitcode=3"]), ["-len_control=0", "-timeout=10"]);
        assert_eq!(missing(&["target", "-timeout=60"]), ["-len_control=0"]);
        assert!(missing(&["target", "-len_control=0", "-timeout=10"]).is_empty());
    }
}
