//! The password of clients. It comes from a file, because other users can read a command line.

use std::fs;
use std::path::Path;

use subtle::ConstantTimeEq;

pub struct Password(String);

impl Password {
    /// Ignores the byte order mark, the spaces and the line end that editors add.
    pub fn read(file: &Path) -> Result<Self, String> {
        // The error omits the path, because someone may have given the password itself.
        let invalid = |problem: &str| format!("--password-file: {problem}");
        let text = fs::read_to_string(file).map_err(|error| invalid(&error.to_string()))?;
        let line = text.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.contains(char::is_control) {
            return Err(invalid("the password must be one line of text"));
        }
        Ok(Self(line.to_owned()))
    }

    /// Compares in a time that does not depend on the first wrong byte.
    pub fn matches(&self, attempt: &str) -> bool {
        self.0.as_bytes().ct_eq(attempt.as_bytes()).into()
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}
