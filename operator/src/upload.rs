//! A node sends a backup to the command.

use std::io::{self, BufWriter, Write};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::Operated;
use crate::protocol::{Response, SILENCE_TIMEOUT, send};
use crate::socket::Stream;

/// A backup is sent in pieces of at least this size.
const PIECE_BYTES: usize = 64 << 10;

/// Sends the bytes of a backup, and returns the response that ends them.
pub(crate) fn send_backup(node: &impl Operated, stream: &Stream) -> io::Result<Response> {
    let stream = Mutex::new(stream);
    let mut pieces = BufWriter::with_capacity(PIECE_BYTES, Pieces(&stream));
    let backup = || node.backup(&mut pieces);
    let watched = node.clone();
    let result = with_keep_alives(&stream, SILENCE_TIMEOUT / 4, move || watched.health().is_live(), backup);
    pieces.flush()?;
    Ok(result.map_or_else(|error| Response::Failed(error.to_string()), |()| Response::Done))
}

/// Runs `work`, and sends an empty piece in each `interval` for as long as the node is live. A large database may take many minutes
/// to copy itself before the first byte, and the command must not take that for a node that hangs.
fn with_keep_alives<T>(
    stream: &Mutex<&Stream>,
    interval: Duration,
    is_live: impl Fn() -> bool + Send,
    work: impl FnOnce() -> T,
) -> T {
    thread::scope(|scope| {
        let (_until_done, done) = channel::<()>();
        let keep_alive = move || {
            while done.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) && is_live() {
                // The backup meets the same error, and reports it.
                let _ = Pieces(stream).write(&[]);
            }
        };
        // Without the thread, a backup that begins in time still succeeds.
        let _ = thread::Builder::new().name("keep-alive".to_owned()).spawn_scoped(scope, keep_alive);
        work()
    })
}

/// Announces each write, so that a failure can follow the bytes of a backup.
struct Pieces<'a, 'b>(&'a Mutex<&'b Stream>);

impl Write for Pieces<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut stream = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        send(&stream, &Response::Bytes(bytes.len() as u64))?;
        stream.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::protocol::receive;

    #[test]
    fn a_slow_backup_sends_empty_pieces_while_its_node_is_live() {
        for is_live in [true, false] {
            let (node, command) = Stream::pair().unwrap();
            let patience = if is_live { SILENCE_TIMEOUT } else { Duration::from_millis(100) };
            command.set_read_timeout(Some(patience)).unwrap();
            let slow_backup = || receive::<Response>(&mut BufReader::new(&command));
            let received =
                with_keep_alives(&Mutex::new(&node), Duration::from_millis(1), || is_live, slow_backup);
            assert_eq!(matches!(received, Ok(Response::Bytes(0))), is_live);
        }
    }
}
