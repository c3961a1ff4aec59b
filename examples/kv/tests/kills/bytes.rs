//! Decodes any bytes as requests and as commands: the fuzz target, which the replay of the corpus also uses.

use quorate::replicated::Encoded;
use quorate::wire;

use crate::command::Op;
use crate::resp::{ARGUMENTS_MAX, REQUEST_BYTES_MAX, Requests};

/// Decodes `bytes` as a client's requests, in chunks of the length in the first byte, and as a command of the log.
/// Checks that the chunk size does not change the requests, that limits are kept, and that the log returns a command
/// unchanged. Returns the number of requests and commands.
///
/// # Errors
/// The check that failed.
pub(crate) fn requests(bytes: &[u8]) -> Result<u64, String> {
    let Some((chunk, stream)) = bytes.split_first() else { return Ok(0) };
    let (whole, cut) = (read([stream]), read(stream.chunks(usize::from(*chunk).max(1))));
    if whole != cut {
        return Err(format!("{whole:?} as a whole, {cut:?} in pieces of {chunk}"));
    }
    for words in &whole.0 {
        let length: usize = words.iter().map(Vec::len).sum();
        let inline_words_max = 1 << 12;
        if words.len() > ARGUMENTS_MAX.max(inline_words_max) || length > REQUEST_BYTES_MAX {
            return Err(format!("{} words of {length} bytes", words.len()));
        }
    }
    let mut found = whole.0.len() as u64;
    if let Ok(ops) = wire::decode::<Vec<Op>>(stream) {
        let again = Encoded::new(&ops).and_then(|encoded| encoded.decode::<Vec<Op>>());
        if again.as_ref() != Some(&ops) {
            return Err(format!("{stream:?} decode to {ops:?}, which the log returns as {again:?}"));
        }
        found += 1;
    }
    Ok(found)
}

/// All requests in `pieces`, and the error that ended them.
fn read<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Vec<Vec<u8>>>, Option<String>) {
    let mut requests = Requests::default();
    let mut found = Vec::new();
    for piece in pieces {
        requests.push(piece);
        loop {
            match requests.next() {
                Ok(Some(words)) => found.push(words),
                Ok(None) => break,
                Err(malformed) => return (found, Some(malformed.to_string())),
            }
        }
    }
    (found, None)
}
