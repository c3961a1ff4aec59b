//! Decodes requests in RESP, the Redis serialization protocol. They are the same in versions 2 and 3.
//!
//! The codec is `redis-protocol`. This module first finds where a request ends, and checks its limits: the codec
//! decodes nested arrays recursively, to any depth that a client sends. A request is either a flat array of bulk
//! strings, or one line of words.

use std::fmt;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use crate::command::parse_integer;

/// The longest argument, in bytes.
pub(crate) const ARGUMENT_BYTES_MAX: usize = 512 << 10;
/// The longest request, in bytes. Its encoding as a command is never longer.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The longest request of a client that has not sent the password yet, in bytes.
pub(crate) const UNAUTHENTICATED_BYTES_MAX: usize = 16 << 10;
/// The most arguments of a request: as many empty ones as fit.
pub(crate) const ARGUMENTS_MAX: usize = REQUEST_BYTES_MAX / "$0\r\n\r\n".len();
/// The longest inline request (a line of words), in bytes.
pub(crate) const INLINE_BYTES_MAX: usize = 4096;
/// The longest line with a length: the type, the digits of an `i64`, and the line end.
const LENGTH_LINE_BYTES_MAX: usize = 24;

/// An error of the protocol. The connection must be closed, because the start of the next request is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Malformed {
    ArgumentCount,
    ArgumentLength,
    ArgumentType,
    RequestLength,
    Unauthenticated,
    Inline,
    Quotes,
    /// A web page can make a browser send requests to this port, with commands in their bodies.
    Http,
    Codec,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ERR Protocol error: ")?;
        match self {
            Self::ArgumentCount => {
                write!(f, "invalid multibulk length: the limit is {ARGUMENTS_MAX} arguments")
            }
            Self::ArgumentLength => write!(f, "invalid bulk length: the limit is {ARGUMENT_BYTES_MAX} bytes"),
            Self::ArgumentType => f.write_str("an argument must be a bulk string, '$'"),
            Self::RequestLength => write!(f, "too big request: the limit is {REQUEST_BYTES_MAX} bytes"),
            Self::Inline => write!(f, "too big inline request: the limit is {INLINE_BYTES_MAX} bytes"),
            Self::Unauthenticated => f.write_str("too big request before AUTH"),
            Self::Quotes => f.write_str("unbalanced quotes in request"),
            Self::Http => f.write_str("this port does not serve HTTP"),
            Self::Codec => f.write_str("not a request"),
        }
    }
}

/// Splits a stream of bytes into requests. Each byte is scanned once, however the stream is cut into reads.
#[derive(Default)]
pub(crate) struct Requests {
    buffer: Vec<u8>,
    /// The start of the next request in `buffer`.
    start: usize,
    /// The number of bytes of that request that were scanned and are valid.
    scanned: usize,
    /// The number of arguments still to scan; `None` until the first line is complete.
    left: Option<usize>,
    /// Whether the client must still send the password.
    pub(crate) is_unauthenticated: bool,
}

/// Omits the buffer, which may hold a password.
impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").field("bytes", &self.buffer.len()).finish_non_exhaustive()
    }
}

impl Requests {
    /// Appends received bytes. The buffer has no limit of its own: call [`next`](Self::next) until it returns `None`
    /// before reading more.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.start);
        self.start = 0;
        self.buffer.extend_from_slice(bytes);
    }

    /// The words of the next complete request. An empty line or array is a request without words.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<Vec<u8>>>, Malformed> {
        match self.rest().first() {
            None => Ok(None),
            Some(b'*') => self.next_array(),
            Some(_) => self.next_line(),
        }
    }

    fn rest(&self) -> &[u8] {
        self.buffer.get(self.start..).unwrap_or_default()
    }

    fn next_line(&mut self) -> Result<Option<Vec<Vec<u8>>>, Malformed> {
        let rest = self.rest();
        let window = rest.get(..INLINE_BYTES_MAX).unwrap_or(rest);
        let Some(end) = window.iter().position(|byte| *byte == b'\n') else {
            return if window.len() < INLINE_BYTES_MAX { Ok(None) } else { Err(Malformed::Inline) };
        };
        let line = window.get(..end).unwrap_or_default();
        if is_http(line) {
            return Err(Malformed::Http);
        }
        let words = inline_words(line).ok_or(Malformed::Quotes)?;
        self.start += end + 1;
        Ok(Some(words))
    }

    fn next_array(&mut self) -> Result<Option<Vec<Vec<u8>>>, Malformed> {
        while self.left != Some(0) {
            let Some(ahead) = self.rest().get(self.scanned..) else { return Ok(None) };
            let length = match self.left {
                None => length_line(ahead, b'*', ARGUMENTS_MAX).map_err(|()| Malformed::ArgumentCount)?,
                Some(_) if ahead.first().is_some_and(|first| *first != b'$') => {
                    return Err(Malformed::ArgumentType);
                }
                Some(_) => {
                    length_line(ahead, b'$', ARGUMENT_BYTES_MAX).map_err(|()| Malformed::ArgumentLength)?
                }
            };
            let Some((line, length)) = length else { return Ok(None) };
            match self.left {
                None => {
                    self.scanned = line;
                    self.left = Some(length);
                }
                Some(left) => {
                    let end = self.scanned + line + length + 2;
                    if end > REQUEST_BYTES_MAX {
                        return Err(Malformed::RequestLength);
                    }
                    if self.is_unauthenticated && end > UNAUTHENTICATED_BYTES_MAX {
                        return Err(Malformed::Unauthenticated);
                    }
                    match self.rest().get(end - 2..end) {
                        None => return Ok(None),
                        Some(b"\r\n") => {}
                        Some(_) => return Err(Malformed::ArgumentLength),
                    }
                    self.scanned = end;
                    self.left = Some(left - 1);
                }
            }
        }
        let request = self.rest().get(..self.scanned).unwrap_or_default();
        let words = if request.starts_with(b"*-") { Vec::new() } else { words(request)? };
        self.start += self.scanned;
        (self.scanned, self.left) = (0, None);
        Ok(Some(words))
    }
}

/// Whether this is the first line of an HTTP request, or its header `Host`. None of these is a valid command.
fn is_http(line: &[u8]) -> bool {
    let line = line.to_ascii_uppercase();
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    match words.next().unwrap_or_default() {
        b"GET" | b"HEAD" | b"PUT" | b"PATCH" | b"DELETE" | b"OPTIONS" | b"CONNECT" | b"TRACE" | b"PRI" => {
            words.nth(1).is_some_and(|version| version.starts_with(b"HTTP/"))
        }
        first => first == b"POST" || first.starts_with(b"HOST:"),
    }
}

/// Splits a line into words. A word may end with a part in single or double quotes. `None` if quotes are unbalanced.
fn inline_words(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    while let start @ [_, ..] = line.trim_ascii_start() {
        let plain = start.iter().take_while(|byte| !byte.is_ascii_whitespace() && !b"'\"".contains(byte));
        let mut word: Vec<u8> = plain.copied().collect();
        line = match &start[word.len()..] {
            [quote @ (b'\'' | b'"'), quoted @ ..] => unquote(*quote, quoted, &mut word)?,
            rest => rest,
        };
        words.push(word);
    }
    Some(words)
}

/// Appends `text` up to the closing `quote` to `word`, and returns the rest. Only double quotes have escapes such as `\n`.
fn unquote<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let hex = |digit: &u8| char::from(*digit).to_digit(16).and_then(|value| u8::try_from(value).ok());
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..]) if hex(high).and(hex(low)).is_some() => {
                (hex(high)? << 4 | hex(low)?, rest)
            }
            (b'"', [b'\\', escaped, rest @ ..]) => {
                let control = b"nrtba".iter().position(|letter| letter == escaped);
                (control.map_or(*escaped, |at| b"\n\r\t\x08\x07"[at]), rest)
            }
            (b'\'', [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [byte, rest @ ..]) if *byte == quote => {
                return rest.first().is_none_or(u8::is_ascii_whitespace).then_some(rest);
            }
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return None,
        };
        word.push(byte);
        text = rest;
    }
}

/// Decodes a request that is known to be a flat array of bulk strings.
fn words(request: &[u8]) -> Result<Vec<Vec<u8>>, Malformed> {
    let Ok(Some((OwnedFrame::Array(arguments), length))) = decode(request) else {
        return Err(Malformed::Codec);
    };
    let words = arguments.into_iter().map(|argument| match argument {
        OwnedFrame::BulkString(word) => Ok(word),
        _ => Err(Malformed::Codec),
    });
    if length == request.len() { words.collect() } else { Err(Malformed::Codec) }
}

/// Parses a line such as `*3` at the start of `bytes`: its length and its number. `None` if it is incomplete.
fn length_line(bytes: &[u8], kind: u8, max: usize) -> Result<Option<(usize, usize)>, ()> {
    let window = bytes.get(..LENGTH_LINE_BYTES_MAX).unwrap_or(bytes);
    let Some(end) = window.iter().position(|byte| *byte == b'\n') else {
        return if window.len() < LENGTH_LINE_BYTES_MAX { Ok(None) } else { Err(()) };
    };
    let digits = window.get(..end).and_then(|line| line.strip_prefix(&[kind])?.strip_suffix(b"\r"));
    let number = digits.and_then(parse_integer).ok_or(())?;
    // As in Redis, an array of negative length is empty.
    let number = if kind == b'*' { number.max(0) } else { number };
    usize::try_from(number)
        .ok()
        .filter(|number| *number <= max)
        .map(|number| Some((end + 1, number)))
        .ok_or(())
}
