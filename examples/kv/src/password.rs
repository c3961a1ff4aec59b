//! The password of clients and operators. It comes from a file or the environment: other users can read a command line.

use std::path::Path;
use std::sync::Arc;
use std::{env, fmt, fs};

use subtle::ConstantTimeEq;

use crate::resp::UNAUTHENTICATED_BYTES_MAX;

/// The environment variable that is used without `--password-file`.
const VARIABLE: &str = "KV_PASSWORD";
/// Leaves room for the other words of `HELLO`.
const BYTES_MAX: usize = UNAUTHENTICATED_BYTES_MAX / 4;

/// A password: one line of text.
#[derive(Clone)]
pub(crate) struct Password(Arc<str>);

impl Password {
    /// The password in `file`, or else in the environment, if there is one.
    pub(crate) fn load(file: Option<&Path>) -> Result<Option<Self>, String> {
        let (source, text) = match (file, env::var(VARIABLE)) {
            // The error omits the path, because someone may have given the password itself.
            (Some(file), _) => (
                "--password-file".to_owned(),
                fs::read_to_string(file)
                    .map_err(|error| format!("{error}; give the name of a readable file")),
            ),
            (None, Err(env::VarError::NotPresent)) => return Ok(None),
            (None, text) => (VARIABLE.to_owned(), text.map_err(|_| "it is not UTF-8".to_owned())),
        };
        text.and_then(|text| Self::new(&text)).map(Some).map_err(|error| format!("{source}: {error}"))
    }

    /// Ignores the byte order mark and the line ends that editors add.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let line = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if line.is_empty() || line.len() > BYTES_MAX || line.contains(char::is_control) || line.trim() != line
        {
            return Err(format!(
                "the password must be one line of 1 to {BYTES_MAX} bytes, without spaces around it"
            ));
        }
        Ok(Self(line.into()))
    }

    /// Compares in a time that does not depend on the first wrong byte.
    pub(crate) fn matches(&self, attempt: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(attempt).into()
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}
