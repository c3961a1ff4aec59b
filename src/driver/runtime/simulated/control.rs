//! Differential tests of the simulator: the same calls run on real and on simulated files and sockets, and
//! must give the same results.
#![cfg(unix)]

use core::future::poll_fn;
use core::time::Duration;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::Dice;
use crate::driver::runtime::directory::{Access, DirectoryHandle};
use crate::driver::runtime::duplex::{Closer, Duplex};
use crate::driver::runtime::files::{self, Draft, File};
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::socket::{self, Acceptor, Bound, Socket};
use crate::driver::runtime::{Runtime, block_thread};
use crate::driver::simulation::Simulation;

const SCRIPTS: u64 = 20;
const CALLS: usize = 300;
const DIRECTORIES: [&str; 4] = ["a", "a/b", "a/b/./c/", "d/e"];
const NAMES: [&str; 3] = ["x", "y", "z"];
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs `script` on the real operating system and then in a simulation, and asserts that it returns the same
/// results.
fn assert_alike(script: impl Fn() -> Vec<String> + Send + Sync + 'static) {
    let real = script();
    Simulation::new(0..1).default_limits().run(async move |_| {
        let simulated = script();
        for (line, (real, simulated)) in real.iter().zip(&simulated).enumerate() {
            assert_eq!(simulated, real, "at call {line}");
        }
        assert_eq!(simulated.len(), real.len());
    });
}

/// Formats `result` for comparison. Of an error we keep only whether it is `NotFound`, because the simulator
/// need not match other kinds.
fn outcome(result: io::Result<impl core::fmt::Debug>) -> String {
    format!("{:?}", result.map_err(|error| error.kind() == ErrorKind::NotFound))
}

/// Generates and runs random file system calls.
struct Script<'a> {
    root: &'a Path,
    dice: Dice,
    directory: DirectoryHandle,
    files: Vec<(File, Access)>,
}

impl Script<'_> {
    fn call_of_directory(&mut self) -> String {
        let Self { root, dice, directory, files } = self;
        let path = root.join(dice.pick(&DIRECTORIES));
        let name = dice.pick(&NAMES);
        match dice.below(9) {
            0 => {
                *directory = DirectoryHandle::create(&path, None).unwrap();
                "create".to_owned()
            }
            1 => {
                let opened = DirectoryHandle::open(&path).map(|opened| *directory = opened);
                format!("open directory {:?}", opened.map_err(|error| error.kind()))
            }
            2 => format!("exists {} {}", files::exists(&path), files::exists(&path.join(name))),
            3 => {
                // Compare the lengths of files only. The length of a subdirectory depends on the real file
                // system.
                let names = directory.list().unwrap().into_iter();
                let names = names.map(|(name, length)| (NAMES.contains(&&*name).then_some(length), name));
                format!("list {:?}", Vec::from_iter(names))
            }
            4 => format!("rename {}", outcome(directory.rename(name, dice.pick(&NAMES)))),
            5 => format!("remove {}", outcome(directory.remove(name))),
            6 => {
                let target = directory.path().join(name);
                let mut draft = Draft::beside(&target).unwrap();
                draft.file.write_all(b"draft").unwrap();
                format!("publish {:?}", dice.one_in(2).then(|| outcome(draft.publish(&target))))
            }
            _ => {
                let access = dice.pick(&[Access::Read, Access::Write, Access::Create]);
                let opened = directory.open_file(name, access).map(|file| files.push((file, access)));
                format!("open file {}", outcome(opened))
            }
        }
    }

    fn call_of_file(&mut self) -> String {
        let Self { dice, files, .. } = self;
        let index = dice.index(files.len());
        let Some((file, access)) = files.get_mut(index) else { return "no file".to_owned() };
        let number = 1 + dice.below(40);
        let mut bytes = vec![number.try_into().unwrap(); number.try_into().unwrap()];
        let offset = i64::try_from(number).unwrap() - 20;
        match dice.below(9) {
            0 | 1 => format!("write {}", outcome(file.write_all(&bytes))),
            2 => format!("read {} {bytes:?}", outcome(file.read(&mut bytes))),
            3 => {
                let to =
                    dice.pick(&[SeekFrom::Start(number), SeekFrom::End(offset), SeekFrom::Current(offset)]);
                format!("seek {}", outcome(file.seek(to)))
            }
            4 => format!("resize {} {}", outcome(file.set_len(number)), outcome(file.length())),
            5 | 6 => format!("lock {}", outcome(file.try_lock(*access))),
            7 => format!("unlock {}", outcome(file.unlock())),
            _ => {
                // Unlock before closing. Another test may be spawning a child process, which briefly inherits
                // the open file and would keep the lock alive.
                file.unlock().unwrap();
                files.remove(index);
                "close".to_owned()
            }
        }
    }
}

#[test]
fn simulated_files_behave_as_real_ones() {
    for seed in 0..SCRIPTS {
        let root = tempfile::tempdir().unwrap();
        assert_alike(move || {
            let root = root.path();
            let directory = DirectoryHandle::create(root, None).unwrap();
            let mut script = Script { root, dice: Dice::new(seed, "script"), directory, files: Vec::new() };
            let call =
                |_| if script.dice.one_in(2) { script.call_of_directory() } else { script.call_of_file() };
            (0..CALLS).map(call).collect()
        });
    }
}

/// Makes one random call to the `tree` module, and describes the result. Files and directories never share a
/// name here, because the simulator does not reject a path that leads through a file.
fn call_of_tree(root: &Path, dice: &Dice, locks: &mut Vec<crate::driver::runtime::tree::Lock>) -> String {
    use crate::driver::runtime::tree;

    let directory = root.join(dice.pick(&["a", "b", "a/a", "a/b", "b/a", "a/a/a"]));
    let file = directory.join(dice.pick(&NAMES));
    match dice.below(14) {
        0..3 => format!("create directory {}", outcome(tree::create_directory(&directory))),
        3 | 4 => {
            format!("create {}", outcome(tree::create_file(&file).and_then(|mut it| it.write(b"bytes"))))
        }
        5 => format!("read {}", outcome(tree::open_file(&file).and_then(io::read_to_string))),
        6 | 7 => {
            let target = directory.with_file_name(dice.pick(&["a", "b"]));
            format!("rename {}", outcome(tree::rename(&directory, &target)))
        }
        8 => format!("remove {}", outcome(tree::remove(&directory))),
        9 => format!("sync {}", outcome(tree::sync_directory(&directory))),
        10 => {
            let entries = |listed: Vec<tree::Listed>| listed.into_iter().map(|it| (it.name, it.is_directory));
            format!("list {}", outcome(tree::list(&directory).map(entries).map(Vec::from_iter)))
        }
        11 => {
            format!("exists {} {} {}", tree::exists(&directory), tree::exists(&file), tree::size(&directory))
        }
        12 => {
            let was_locked = tree::is_locked(&file);
            let taken = tree::Lock::take(&file).map(|lock| lock.map(|lock| locks.push(lock)));
            format!("lock {was_locked} {}", outcome(taken))
        }
        _ => format!("unlock {}", locks.pop().is_some()),
    }
}

#[test]
fn simulated_trees_behave_as_real_ones() {
    for seed in 0..SCRIPTS {
        let root = tempfile::tempdir().unwrap();
        assert_alike(move || {
            DirectoryHandle::create(root.path(), None).unwrap();
            let dice = Dice::new(seed, "script");
            let mut locks = Vec::new();
            (0..CALLS).map(|_| call_of_tree(root.path(), &dice, &mut locks)).collect()
        });
    }
}

struct Server {
    address: SocketAddr,
    acceptor: Acceptor,
    _closer: Closer,
}

impl Server {
    fn bind() -> Self {
        let bound: Bound = socket::bind(vec![(Ipv4Addr::LOCALHOST, 0).into()]).unwrap();
        let address = bound.address().unwrap();
        let (acceptor, _closer) = Acceptor::new(&Runtime::Threads, bound).unwrap();
        Self { address, acceptor, _closer }
    }

    fn connect(&self) -> Duplex {
        opened(block_on(Socket::connect(&Runtime::Threads, self.address, PATIENCE)))
    }

    fn accept(&self) -> Duplex {
        opened(block_on(self.acceptor.accept()))
    }

    fn pair(&self) -> [Duplex; 2] {
        [self.connect(), self.accept()]
    }
}

fn opened(connection: io::Result<Duplex>) -> Duplex {
    let mut connection = connection.unwrap();
    connection.wire.open(PATIENCE).unwrap();
    connection
}

fn write_all(to: &mut Duplex, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        bytes = &bytes[block_on(poll_fn(|cx| to.wire.poll_write(cx, bytes)))?..];
    }
    Ok(())
}

/// Reads until the connection ends. A reset counts as a normal end, because Linux sends one when a socket is
/// closed with unread bytes, and the simulator does not.
fn read_to_end(from: &mut Duplex) -> String {
    let mut text = Vec::new();
    let mut buffer = [0; 3];
    loop {
        match block_on(poll_fn(|cx| from.wire.poll_read(cx, &mut buffer))).map_err(|error| error.kind()) {
            Ok(0) | Err(ErrorKind::ConnectionReset) => return String::from_utf8(text).unwrap(),
            Ok(read) => text.extend(&buffer[..read]),
            Err(kind) => return format!("{kind:?}"),
        }
    }
}

#[test]
fn simulated_sockets_behave_as_real_ones() {
    assert_alike(|| {
        let server = Server::bind();
        let mut results = vec![format!(
            "bind again {:?}",
            socket::bind(vec![server.address]).map(drop).map_err(|it| it.kind())
        )];

        // Bytes sent before the connection is accepted are still delivered, even after the sender has closed.
        let mut client = server.connect();
        write_all(&mut client, b"early bytes").unwrap();
        drop(client);
        results.push(read_to_end(&mut server.accept()));

        let [mut client, mut peer] = server.pair();
        results.push(format!("addresses {} {}", client.local == peer.remote, client.remote == peer.local));
        results.push(format!("idle {:?}", client.wire.try_read(&mut [0]).map_err(|it| it.kind())));
        // Nothing listens on the port of a client.
        let refused = block_on(Socket::connect(&Runtime::Threads, client.local.unwrap(), PATIENCE));
        results.push(format!("connect {:?}", refused.map(drop).map_err(|it| it.kind())));

        // Calling `closer` shuts down both directions of the connection.
        (client.closer)();
        results.push(format!("write after close {:?}", write_all(&mut client, b"x").map_err(|it| it.kind())));
        results.extend([&mut client, &mut peer].map(read_to_end));

        // The first write to a closed socket succeeds, and a later one fails.
        let [mut client, peer] = server.pair();
        drop(peer);
        results.push(read_to_end(&mut client));
        results.push(format!("first write {}", write_all(&mut client, b"x").is_ok()));
        let mut writes = (0..10_000).inspect(|_| block_thread(Duration::from_millis(1)));
        results.push(format!("later write {}", writes.any(|_| write_all(&mut client, b"x").is_err())));

        // A connection ends if its peer leaves bytes unread, or never accepts it.
        let [mut client, peer] = server.pair();
        write_all(&mut client, b"unread").unwrap();
        drop(peer);
        results.push(read_to_end(&mut client));
        let mut client = server.connect();
        drop(server);
        results.push(read_to_end(&mut client));
        results
    });
}
