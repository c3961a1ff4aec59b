//! The command `client-key`.

use std::path::PathBuf;

use quorate::driver::Tls;
use quorate::id::ClusterId;

use crate::Error;
use crate::output::print;
use crate::secret::write_private;

/// Writes a key for clients that are not members. Only its owner can read the file.
///
/// A program with this key can send any command and any query, but cannot act as a node. The key is valid for as long
/// as the nodes accept the first secret in --secret-file.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct ClientKey {
    /// The secret of the cluster.
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// The number of the cluster.
    #[arg(long, default_value_t = 1)]
    cluster: u64,
    /// The new file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl ClientKey {
    /// Runs the command.
    ///
    /// # Errors
    /// The secret cannot be read, or the new file exists already or cannot be written.
    pub fn run(&self) -> Result<(), Error> {
        let key =
            Tls::from_secret_file(&self.secret_file).and_then(|tls| tls.client_key(ClusterId(self.cluster)));
        write_private(&self.file, &key.map_err(|error| error.to_string())?)?;
        let file = self.file.display();
        print(format_args!(
            "wrote a key for clients of cluster {} to {file}. Pass it to `with_key_file`",
            self.cluster
        ));
        Ok(())
    }
}
