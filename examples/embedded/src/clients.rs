//! The connections of clients. The thread of each passes one command at a time to the event loop, and waits
//! for the reply. So a client that is slow to read blocks only its own thread.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::event_loop::Handle;
use crate::listener::Listener;
use crate::protocol::{self, Reply};
use crate::service::{Call, Replica};

const MAX_LINE_BYTES: u64 = 64 << 10;
/// A client that neither sends nor reads for this long is disconnected, which frees its thread.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Serves clients until the result is dropped.
pub fn serve(socket: TcpListener, event_loop: Handle<Replica, Call>) -> io::Result<Listener> {
    Listener::start(socket, move |stream| {
        // An error means that the client has gone, so there is nobody to report it to.
        let _ = serve_connection(&stream, &event_loop);
    })
}

fn serve_connection(mut stream: &TcpStream, event_loop: &Handle<Replica, Call>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    stream.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut line = Vec::new();
        if reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        // Never run an incomplete line, or a `put` that was cut off would store a part of its value.
        let reply = if line.ends_with(b"\n") {
            execute(&line, event_loop)
        } else {
            reader.skip_until(b'\n')?;
            Err(format!("a command must end with a newline within {MAX_LINE_BYTES} bytes"))
        };
        stream.write_all(protocol::encode(&reply).as_bytes())?;
    }
}

fn execute(line: &[u8], event_loop: &Handle<Replica, Call>) -> Reply {
    let line = str::from_utf8(line).map_err(|error| format!("a command must be UTF-8: {error}"))?;
    let command = line.parse()?;
    let (reply_to, reply) = channel();
    // No timeout is needed, because the replica answers each request within its `request_timeout`. If the
    // loop has stopped, `reply_to` is dropped and `recv` fails.
    event_loop.send(Call { command, reply_to });
    reply.recv().map_err(|_| "outcome unknown: the node has stopped")?
}
