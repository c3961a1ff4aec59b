//! The Unix socket through which commands reach a running node. Only the node's user may connect, so the
//! socket is inside a directory with mode 0700. That protects it from the moment it is created, and also on
//! systems that ignore a socket's own permissions.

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

    /// Listens on the socket in `node_directory`, until the result is dropped. Returns `None` if the volume
    /// is full or does not support sockets, so that the node can run without one.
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
        // If root runs the node and it is killed, the store's owner must be able to remove the leftover
        // socket at the next start. So give the directory to that owner. This fails unless we are root, which
        // is fine.
        let owner = fs::metadata(node_directory)?;
        let _ = lchown(&private, Some(owner.uid()), Some(owner.gid()));
        if connect(node_directory).is_ok() {
            return Err(io::Error::new(ErrorKind::AddrInUse, "another node answers there"));
        }
        // Nobody answers, so any socket that exists was left behind by a node that was killed. Remove it, or
        // `bind` would fail.
        let socket = private.join(SOCKET);
        if fs::symlink_metadata(&socket).is_ok_and(|found| found.file_type().is_socket()) {
            fs::remove_file(&socket)?;
        }
        let listener = match with_short_path(&private, |path| UnixListener::bind(path)) {
            // File systems that don't support sockets each report a different error. So treat any error as
            // that case, except for an address in use or a full disk, and let the node run without a socket.
            Err(error) if error.kind() != ErrorKind::AddrInUse && !is_full(&error) => {
                // Remove the directory. If it existed at the next start, we would try to set its permissions,
                // which such a volume may reject too.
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
            // The node's directory may have been renamed while we ran. The path then leads to another node's
            // socket or to nothing, so leave it alone.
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

    /// Calls `action` with a path to the socket in the directory `private`. A socket address holds only about
    /// 100 bytes, so if the real path is longer, we go through a temporary symlink. The symlink does not
    /// bypass the directory's permissions.
    fn with_short_path<T>(private: &Path, action: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let socket = private.join(SOCKET);
        if SocketAddr::from_pathname(&socket).is_ok() {
            return action(&socket);
        }
        // Use `/tmp` rather than `TMPDIR`, which may itself be too long for a socket address.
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

    /// A stand-in with the same methods as `UnixStream`, so that the rest of the crate compiles. It is never
    /// connected.
    pub(crate) use std::net::TcpStream as Stream;

    use crate::acceptor::Acceptor;

    pub(crate) fn connect(_: &Path) -> io::Result<Stream> {
        Err(io::Error::new(ErrorKind::Unsupported, "this command needs Unix sockets"))
    }

    pub(crate) fn listen(_: &Path, _: impl Fn(Stream) -> io::Result<()>) -> io::Result<Option<Acceptor>> {
        Ok(None)
    }
}
