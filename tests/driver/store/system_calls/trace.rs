//! Reads the output of `strace -f -y`.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// A system call that has succeeded, without its path.
pub(super) enum Call {
    Create,
    /// The start of the bytes, as `strace` escapes them.
    Write(String),
    Sync,
    Rename(PathBuf),
    Remove,
}

/// The calls with their paths, in the order of their ends.
pub(super) fn parse(trace: &str) -> Vec<(PathBuf, Call)> {
    let mut begun = BTreeMap::new();
    let mut calls = Vec::new();
    for line in trace.lines() {
        let (thread, text) = line.split_once(' ').unwrap();
        let text = text.trim_start();
        if let Some(start) = text.strip_suffix(" <unfinished ...>") {
            begun.insert(thread, start);
        } else if let Some(resumed) = text.strip_prefix("<... ") {
            let (_, end) = resumed.split_once("resumed>").unwrap();
            calls.extend(parse_call(&[begun.remove(thread).unwrap(), end].concat()));
        } else {
            calls.extend(parse_call(text));
        }
    }
    calls
}

fn parse_call(text: &str) -> Option<(PathBuf, Call)> {
    let (name, rest) = text.split_once('(')?;
    let (arguments, _) = rest.rsplit_once(" = ").filter(|(_, result)| !result.starts_with('-'))?;
    let mut named = named_paths(arguments);
    Some(match name {
        "write" | "pwrite64" => {
            let (_, quoted) = arguments.split_once('"')?;
            (descriptor_path(arguments)?, Call::Write(quoted.rsplit_once('"')?.0.to_owned()))
        }
        "fsync" | "fdatasync" => (descriptor_path(arguments)?, Call::Sync),
        "openat" if arguments.contains("O_CREAT") => (named.next()?, Call::Create),
        "mkdir" | "mkdirat" => (named.next()?, Call::Create),
        "rename" | "renameat" | "renameat2" => (named.next()?, Call::Rename(named.next()?)),
        "unlink" | "unlinkat" => (named.next()?, Call::Remove),
        _ => return None,
    })
}

/// The path of the first descriptor, which is printed as `3</path>`.
fn descriptor_path(text: &str) -> Option<PathBuf> {
    Some(text.split_once('<')?.1.split_once('>')?.0.into())
}

/// The quoted paths. A relative one begins at the descriptor before it.
fn named_paths(arguments: &str) -> impl Iterator<Item = PathBuf> {
    let mut parts = arguments.split('"');
    std::iter::from_fn(move || {
        let directory = descriptor_path(parts.next()?).unwrap_or_default();
        Some(directory.join(parts.next()?))
    })
}

/// Whether a call of the `stat` family requests the times of its file. Only `statx` can omit them.
pub(super) fn requests_times(line: &str) -> bool {
    // The first mask is the request. The kernel may return more fields.
    let mask = line.split(", ").find(|argument| argument.starts_with("STATX_"));
    mask.is_none_or(|mask| ["TIME", "BASIC_STATS", "ALL"].iter().any(|flag| mask.contains(flag)))
}
