//! The node's side of the command `backup`: it streams the backup over the operator's socket in chunks.

use std::io::{self, BufWriter, Write};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::Operated;
use crate::protocol::{Response, SILENCE_TIMEOUT, send};
use crate::socket::Stream;

/// The size of the buffer in which we collect a backup's bytes before sending them as one chunk.
const PIECE_BYTES: usize = 64 << 10;

/// Streams a backup of `node` to the command. Returns the final response, `Done` or `Failed`, which the
/// caller must send after it.
pub(crate) fn send_backup(node: &impl Operated, stream: &Stream) -> io::Result<Response> {
    let stream = Mutex::new(stream);
    let mut pieces = BufWriter::with_capacity(PIECE_BYTES, Pieces(&stream));
    let backup = || node.backup(&mut pieces);
    let watched = node.clone();
    let result = with_keep_alives(&stream, SILENCE_TIMEOUT / 4, move || watched.health().is_live(), backup);
    pieces.flush()?;
    Ok(result.map_or_else(|error| Response::Failed(error.to_string()), |()| Response::Done))
}

/// Runs `work`, and meanwhile sends an empty chunk every `interval` as long as the node is live. Copying a
/// large database may take many minutes before the first byte is sent, and the command would otherwise time
/// out as if the node hung.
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
                // If the connection has failed, the backup's own writes fail too and report it, so ignore the
                // error here.
                let _ = Pieces(stream).write(&[]);
            }
        };
        // Carry on if the thread cannot be spawned. Without keep-alives, the backup still succeeds if its
        // first bytes come soon enough.
        let _ = thread::Builder::new().name("keep-alive".to_owned()).spawn_scoped(scope, keep_alive);
        work()
    })
}

/// A writer that sends each write as a chunk, preceded by a `Response::Bytes` with its length. This framing
/// lets us report an error even after part of the backup has been sent.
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
