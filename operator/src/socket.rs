//! The Unix socket of a running node. It lies in a private directory, which guards it from the moment of its creation, and also on
//! systems that ignore the permissions of a socket.

pub(crate) use system::{Stream, connect, listen};

#[cfg(unix)]
mod system {
    use std::fs::{self, DirBuilder, Permissions};
    use std::io::{self, ErrorKind};
    use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
    use std::os::unix::net::{SocketAddr, UnixListener};
    use std::path::{self, Path};

    pub(crate) use std::os::unix::net::UnixStream as Stream;

    use crate::acceptor::Acceptor;
    use crate::output::log_event;

    const DIRECTORY: &str = "operator";
    const SOCKET: &str = "socket";
    const OWNER_ONLY: u32 = 0o700;

    pub(crate) fn connect(node_directory: &Path) -> io::Result<Stream> {
        with_short_path(&node_directory.join(DIRECTORY), |path| Stream::connect(path))
    }

    /// Dropping the result removes the socket. On a volume that has no room for it, or holds no sockets, the node runs without one.
    pub(crate) fn listen(
        node_directory: &Path,
        serve: impl Fn(Stream) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<Option<Acceptor>> {
        match bind(node_directory, serve) {
            Err(error) if is_full(&error) => {
                log_event(format_args!(
                    "cannot listen for operators in {}: {error}. Free space or inodes, and restart the node",
                    node_directory.display()
                ));
                Ok(None)
            }
            bound => bound,
        }
    }

    fn bind(
        node_directory: &Path,
        serve: impl Fn(Stream) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<Option<Acceptor>> {
        let private = path::absolute(node_directory.join(DIRECTORY))?;
        if let Err(error) = DirBuilder::new().mode(OWNER_ONLY).create(&private) {
            if !fs::symlink_metadata(&private).is_ok_and(|found| found.is_dir()) {
                return Err(error);
            }
            fs::set_permissions(&private, Permissions::from_mode(OWNER_ONLY)).map_err(|error| {
                let remedy = "if it has another owner, remove it, or use chown";
                io::Error::new(error.kind(), format!("{}: {error}: {remedy}", private.display()))
            })?;
        }
        // If root runs the node and is killed, the owner of the store must be able to remove the socket. Only root can give it away.
        let owner = fs::metadata(node_directory)?;
        let _ = lchown(&private, Some(owner.uid()), Some(owner.gid()));
        if connect(node_directory).is_ok() {
            return Err(io::Error::new(ErrorKind::AddrInUse, "another node answers there"));
        }
        // A node that was killed leaves its socket behind.
        let socket = private.join(SOCKET);
        if fs::symlink_metadata(&socket).is_ok_and(|found| found.file_type().is_socket()) {
            fs::remove_file(&socket)?;
        }
        let listener = match with_short_path(&private, |path| UnixListener::bind(path)) {
            // File systems without sockets agree on no error, so the node runs after any other one, and names no cause.
            Err(error) if error.kind() != ErrorKind::AddrInUse && !is_full(&error) => {
                // The next start would set the permissions of this directory, which such a volume may refuse too.
                let _ = fs::remove_dir(&private);
                log_event(format_args!(
                    "cannot listen for operators in {}: {error}. The node runs, but `status`, `members` and `backup` do not \
                     reach it. Check that the volume holds Unix sockets, and restart the node",
                    node_directory.display()
                ));
                return Ok(None);
            }
            bound => bound?,
        };
        let own = inode(&socket);
        let close = move || {
            // The directory may have been moved aside. The path then leads to the socket of another node, or to none.
            if inode(&socket) != own {
                return false;
            }
            let is_woken = with_short_path(&private, |path| Stream::connect(path)).is_ok();
            let _ = fs::remove_file(&socket).and_then(|()| fs::remove_dir(&private));
            is_woken
        };
        Acceptor::spawn("operator", move || Ok(listener.accept()?.0), close, serve).map(Some)
    }

    fn is_full(error: &io::Error) -> bool {
        matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
    }

    fn inode(path: &Path) -> Option<(u64, u64)> {
        fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()))
    }

    /// The address of a socket holds about 100 bytes. A longer path is reached through a temporary link, which grants no access.
    fn with_short_path<T>(private: &Path, action: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let socket = private.join(SOCKET);
        if SocketAddr::from_pathname(&socket).is_ok() {
            return action(&socket);
        }
        // `TMPDIR` may be too long itself.
        let short =
            tempfile::Builder::new().permissions(Permissions::from_mode(OWNER_ONLY)).tempdir_in("/tmp")?;
        let link = short.path().join(DIRECTORY);
        symlink(path::absolute(private)?, &link)?;
        action(&link.join(SOCKET))
    }
}

#[cfg(not(unix))]
mod system {
    use std::io::{self, ErrorKind};
    use std::path::Path;

    /// Never connected: it only has the same methods.
    pub(crate) use std::net::TcpStream as Stream;

    use crate::acceptor::Acceptor;

    pub(crate) fn connect(_: &Path) -> io::Result<Stream> {
        Err(io::Error::new(ErrorKind::Unsupported, "this command needs Unix sockets"))
    }

    pub(crate) fn listen(_: &Path, _: impl Fn(Stream) -> io::Result<()>) -> io::Result<Option<Acceptor>> {
        Ok(None)
    }
}
