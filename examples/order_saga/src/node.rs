//! What all processes share: their directories, their ports, and shutdown.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::thread;

use crate::args::NodeArgs;
use crate::lines::{self, Service};
use crate::shop::Role;

/// The data in the directory of a process: the accounts of a service, the sagas, and orders that wait for their import.
pub(crate) const BOOKS: &str = "books.redb";
pub(crate) const SAGAS: &str = "sagas";
pub(crate) const ORDER_TABLE: &str = "orders.redb";
/// The distance of the last used port from the base port.
pub(crate) const PORTS: u16 = 14;

/// The port on which a service listens for the orders process.
pub(crate) const fn peer_port(base: u16, role: Role) -> u16 {
    base + 1 + role as u16
}

/// The port on which a process listens for clients and operators.
pub(crate) const fn client_port(base: u16, role: Role) -> u16 {
    base + 11 + role as u16
}

/// Creates the directory of a process atomically: it is renamed once `fill` has completed it.
pub(crate) fn create(dir: &Path, fill: impl FnOnce(&Path) -> Result<(), String>) -> Result<(), String> {
    let mut unfinished = dir.components().as_path().as_os_str().to_owned();
    unfinished.push(".new");
    let (unfinished, name) = (Path::new(&unfinished), dir.display());
    if dir.exists() {
        return Err(format!(
            "{name} exists: a process is created once. If it is this process, start it with `node`"
        ));
    }
    if unfinished.exists() {
        return Err(format!(
            "{} is left from an interrupted `init`: remove it, and try again",
            unfinished.display()
        ));
    }
    let explain = |error| format!("cannot create {name}: {error}");
    create_private(unfinished).map_err(explain)?;
    fill(unfinished)?;
    rename_durably(unfinished, dir).map_err(explain)
}

fn create_private(directory: &Path) -> io::Result<()> {
    if let Some(parent) = directory.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::create_dir(directory)?;
    #[cfg(unix)]
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    Ok(())
}

pub(crate) fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    let sync = |path: &Path| if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) };
    sync(from)?;
    fs::rename(from, to)?;
    fs::canonicalize(to)?.parent().map_or(Ok(()), sync)
}

/// Refuses a directory that `init` has not created for this kind of process.
pub(crate) fn check_directory(NodeArgs { role, dir, .. }: &NodeArgs) -> Result<(), String> {
    let (has, name, dir) = (|file| dir.join(file).exists(), role.name(), dir.display());
    match (has(SAGAS) || has(ORDER_TABLE), has(BOOKS)) {
        (false, false) => Err(format!(
            "{dir} holds no store of {name}.\n\
             - In a new shop, create it first: order-saga init {name} --dir {dir}\n\
             - If there was one, mount its volume. If it is lost, do not create a new one: the others rely on its data."
        )),
        (has_orders, _) if has_orders == (*role == Role::Orders) => Ok(()),
        _ => Err(format!("{dir} belongs to another process of the shop, not to {name}: check --dir")),
    }
}

pub(crate) fn in_use(dir: &Path) -> String {
    format!("another process uses {}: stop it first, or choose another --dir", dir.display())
}

pub(crate) fn listen(port: u16, callers: &str) -> Result<TcpListener, String> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
        format!(
            "cannot listen for {callers} on port {port}: {error}; stop its user, or choose another --port"
        )
    })
}

/// Serves clients on a thread. With `--until-stdin-closes`, the process exits when its parent ends, however that happens.
pub(crate) fn serve_clients(args: &NodeArgs, base: u16, service: Service) -> Result<(), String> {
    let port = client_port(base, args.role);
    let listener = listen(port, "clients")?;
    thread::spawn(move || lines::serve(&listener, &service));
    if args.until_stdin_closes {
        thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
    }
    crate::print_line(&format!(
        "{}: process {}, clients at port {port}",
        args.role.name(),
        std::process::id()
    ));
    Ok(())
}
