//! The Redis commands. One table parses them, and describes them to clients (`COMMAND`).

use bytes::Bytes;
use quorate::id::NodeId;
use quorate::raft::StoreId;
use quorate::sharding::slot_of;
use wildmatch::WildMatch;

use crate::args::Addresses;
use crate::command::{Op, Outcome, Read, parse_integer, parse_word};
use crate::members::ChangeRequest;
use crate::reply::{Protocol, Reply};

/// A valid request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// An operation of the state machine.
    Op(Op),
    /// A request whose reply is known already. If that is an error, the rest of a transaction still runs.
    Reply(Reply),
    Local(Local),
    /// `AUTH`, or `HELLO` with that option.
    Auth {
        /// Absent in `AUTH PASSWORD`.
        user: Option<Bytes>,
        password: Attempt,
        /// What to do if they are right.
        then: Box<Self>,
    },
    Multi,
    Exec,
    Discard,
    Quit,
}

/// The password that a client has sent. `Debug` does not show it.
#[derive(PartialEq, Eq)]
pub(crate) struct Attempt(pub(crate) Bytes);

impl std::fmt::Debug for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Attempt(..)")
    }
}

/// A request about the connection or the node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Local {
    Hello {
        protocol: Option<Protocol>,
        name: Option<Bytes>,
    },
    SetName(Bytes),
    GetName,
    Id,
    /// `COMMAND INFO` with these names.
    Commands(Vec<Bytes>),
    /// `INFO` with these sections.
    Info(Vec<Bytes>),
    Cluster(Topology),
    Change(ChangeRequest),
    /// `DBSIZE` with shards: the keys of the slots whose master this node is.
    CountLed,
}

/// The subcommands of `CLUSTER` that describe the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topology {
    Info,
    MyId,
    Nodes,
    Shards,
    Slots,
}

type Parsed = Result<Request, Reply>;

/// The name, the arity, a flag, the positions of the keys, and the parser of the arguments.
///
/// As in Redis, the arity counts the name, and a negative one is a minimum. It is checked before the parser runs.
type Command = (&'static str, i8, &'static str, Keys, fn(&[Bytes]) -> Parsed);

/// The first key, the last one, and the step between them.
type Keys = [i64; 3];
const NONE: Keys = [0, 0, 0];
const FIRST: Keys = [1, 1, 1];
const ALL: Keys = [1, -1, 1];
const PAIRS: Keys = [1, -1, 2];

pub(crate) const COMMANDS: &[Command] = &[
    ("get", 2, "readonly", FIRST, |words| read(Read::Get(words[0].clone()))),
    ("set", -3, "write", FIRST, set),
    ("mget", -2, "readonly", ALL, |keys| read(Read::GetMany(keys.to_vec()))),
    ("mset", -3, "write", PAIRS, set_pairs),
    ("del", -2, "write", ALL, |keys| Ok(Request::Op(Op::Del(keys.to_vec())))),
    ("unlink", -2, "write", ALL, |keys| Ok(Request::Op(Op::Del(keys.to_vec())))),
    ("exists", -2, "readonly", ALL, |keys| read(Read::Exists(keys.to_vec()))),
    ("incr", 2, "write", FIRST, |words| incr(words, 1)),
    ("incrby", 3, "write", FIRST, |words| incr(words, 1)),
    ("decr", 2, "write", FIRST, |words| incr(words, -1)),
    ("decrby", 3, "write", FIRST, |words| incr(words, -1)),
    ("dbsize", 1, "readonly", NONE, |_| read(Read::Count)),
    ("multi", 1, "fast", NONE, |_| Ok(Request::Multi)),
    ("exec", 1, "noscript", NONE, |_| Ok(Request::Exec)),
    ("discard", 1, "fast", NONE, |_| Ok(Request::Discard)),
    ("ping", -1, "fast", NONE, ping),
    ("echo", 2, "fast", NONE, ping),
    ("quit", -1, "fast", NONE, |_| Ok(Request::Quit)),
    ("hello", -1, "fast", NONE, hello),
    ("auth", -2, "fast", NONE, auth),
    ("select", 2, "fast", NONE, select),
    ("client", -2, "stale", NONE, client),
    ("command", -1, "stale", NONE, command),
    ("config", -2, "stale", NONE, config),
    ("info", -1, "stale", NONE, |sections| local(Local::Info(sections.to_vec()))),
    ("cluster", -2, "stale", NONE, cluster),
    ("members", -3, "admin", NONE, members),
    // Every node is a master to its clients, and their routing hints change nothing.
    ("role", 1, "fast", NONE, |_| {
        reply(Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::EMPTY]))
    }),
    ("readonly", 1, "fast", NONE, |_| reply(Reply::OK)),
    ("readwrite", 1, "fast", NONE, |_| reply(Reply::OK)),
    ("asking", 1, "fast", NONE, |_| reply(Reply::OK)),
    // Pools send this when a connection is returned.
    ("unwatch", 1, "fast", NONE, |_| reply(Reply::OK)),
];

/// Parses a request. An error aborts a transaction: the request is malformed, or asks for a feature that is missing here.
pub(crate) fn parse(name: &[u8], arguments: &[Bytes]) -> Parsed {
    let Some(&(name, arity, _, _, parser)) = find(name) else {
        return Err(Reply::error(format!("ERR unknown command '{}'", shortened(name))));
    };
    let (found, needed) = (arguments.len() + 1, usize::from(arity.unsigned_abs()));
    if found == needed || (arity < 0 && found > needed) { parser(arguments) } else { Err(wrong_arity(name)) }
}

/// `COMMAND INFO`; without names, of all commands. Cluster clients find the keys of a request with it.
pub(crate) fn describe(names: &[Bytes]) -> Reply {
    let describe = |&(name, arity, flag, keys, _): &Command| {
        let mut fields =
            vec![Reply::bulk(name), Reply::Integer(arity.into()), Reply::Set(vec![Reply::Simple(flag)])];
        fields.extend(keys.map(Reply::Integer));
        // No categories, tips, key specifications or subcommands.
        fields.resize(10, Reply::Set(Vec::new()));
        Reply::Array(fields)
    };
    Reply::Array(match names {
        [] => COMMANDS.iter().map(describe).collect(),
        _ => names.iter().map(|name| find(name).map_or(Reply::Null, describe)).collect(),
    })
}

fn find(name: &[u8]) -> Option<&'static Command> {
    COMMANDS.iter().find(|(known, ..)| is(name, known))
}

fn set(words: &[Bytes]) -> Parsed {
    match words {
        [_, _] => set_pairs(words),
        [key, value, option] if is(option, "nx") || is(option, "xx") => {
            Ok(Request::Op(Op::SetIf { key: key.clone(), value: value.clone(), exists: is(option, "xx") }))
        }
        _ => Err(Reply::error("ERR syntax error: the only options of SET are NX and XX; keys do not expire")),
    }
}

fn set_pairs(words: &[Bytes]) -> Parsed {
    let (pairs, []) = words.as_chunks::<2>() else { return reply(wrong_arity("mset")) };
    Ok(Request::Op(Op::Set(pairs.iter().cloned().map(Into::into).collect())))
}

fn incr(words: &[Bytes], sign: i64) -> Parsed {
    let amount = words.get(1).map_or(Some(1), |amount| parse_integer(amount)).ok_or(Outcome::NotAnInteger);
    match amount.and_then(|amount| sign.checked_mul(amount).ok_or(Outcome::Overflow)) {
        Ok(by) => Ok(Request::Op(Op::Incr { key: words[0].clone(), by })),
        Err(error) => reply(error.into()),
    }
}

fn ping(words: &[Bytes]) -> Parsed {
    match words {
        [] => reply(Reply::Simple("PONG")),
        [text] => reply(Reply::Bulk(text.clone())),
        _ => reply(wrong_arity("ping")),
    }
}

fn hello(words: &[Bytes]) -> Parsed {
    let protocol = match words.first().map(|version| &version[..]) {
        None => None,
        Some(b"2") => Some(Protocol::Resp2),
        Some(b"3") => Some(Protocol::Resp3),
        Some(_) => return Err(Reply::error("NOPROTO unsupported protocol version: use 2 or 3")),
    };
    let (mut options, mut name, mut login) = (words.get(1..).unwrap_or_default(), None, None);
    loop {
        options = match options {
            [] => break,
            [option, value, rest @ ..] if is(option, "setname") => {
                name = Some(value.clone());
                rest
            }
            [option, user, password, rest @ ..] if is(option, "auth") => {
                login = Some((Some(user.clone()), Attempt(password.clone())));
                rest
            }
            _ => return Err(Reply::error("ERR syntax error: the options of HELLO are AUTH and SETNAME")),
        };
    }
    let hello = Request::Local(Local::Hello { protocol, name });
    Ok(match login {
        Some((user, password)) => Request::Auth { user, password, then: Box::new(hello) },
        None => hello,
    })
}

fn auth(words: &[Bytes]) -> Parsed {
    let ([password] | [_, password]) = words else { return reply(Reply::error("ERR syntax error")) };
    let user = (words.len() == 2).then(|| words[0].clone());
    Ok(Request::Auth { user, password: Attempt(password.clone()), then: Box::new(Request::Reply(Reply::OK)) })
}

fn select(words: &[Bytes]) -> Parsed {
    if words[0] == "0" { reply(Reply::OK) } else { Err(Reply::error("ERR DB index is out of range: use 0")) }
}

fn client(words: &[Bytes]) -> Parsed {
    match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"setname", [name]) => local(Local::SetName(name.clone())),
        (b"getname", []) => local(Local::GetName),
        (b"id", []) => local(Local::Id),
        (b"setinfo", [_, _]) | (b"no-evict" | b"no-touch", [_]) | (b"capa", [_, ..]) => reply(Reply::OK),
        _ => Err(unknown_subcommand(&words[0], "ID, GETNAME, SETNAME or SETINFO")),
    }
}

fn command(words: &[Bytes]) -> Parsed {
    let Some((subcommand, names)) = words.split_first() else { return local(Local::Commands(Vec::new())) };
    match (&subcommand.to_ascii_lowercase()[..], names) {
        (b"info", _) => local(Local::Commands(names.to_vec())),
        (b"count", []) => reply(Reply::Integer(COMMANDS.len() as i64)),
        (b"docs", _) => reply(Reply::map([])),
        _ => Err(unknown_subcommand(subcommand, "COUNT, DOCS or INFO")),
    }
}

/// `CONFIG GET`, for the settings that clients and benchmarks ask for when they connect. Patterns have `*` and `?`.
fn config(words: &[Bytes]) -> Parsed {
    if !is(&words[0], "get") {
        return Err(unknown_subcommand(&words[0], "GET"));
    }
    let settings = [
        ("appendfsync", "always"),
        ("appendonly", "yes"),
        ("cluster-require-full-coverage", "yes"),
        ("databases", "1"),
        ("save", ""),
    ];
    let pattern = |word: &Bytes| WildMatch::new(&String::from_utf8_lossy(word).to_ascii_lowercase());
    let patterns: Vec<_> = words[1..].iter().map(pattern).collect();
    let named = settings.into_iter().filter(|(name, _)| patterns.iter().any(|pattern| pattern.matches(name)));
    reply(Reply::map(named.map(|(name, value)| (name, Reply::bulk(value)))))
}

fn cluster(words: &[Bytes]) -> Parsed {
    local(Local::Cluster(match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"info", []) => Topology::Info,
        (b"myid", []) => Topology::MyId,
        (b"nodes", []) => Topology::Nodes,
        (b"shards", []) => Topology::Shards,
        (b"slots", []) => Topology::Slots,
        (b"keyslot", [key]) => return reply(Reply::Integer(slot_of(key).into())),
        _ => return Err(unknown_subcommand(&words[0], "INFO, KEYSLOT, MYID, NODES, SHARDS or SLOTS")),
    }))
}

/// `MEMBERS CHANGE|FORCE OLD [ID STORE LISTEN CLIENT]`; OLD is `-` if no node is removed. `kv add`, `kv replace` and `kv remove` send
/// it.
fn members(words: &[Bytes]) -> Parsed {
    let request = || {
        let old = if words[1] == "-" { None } else { Some(NodeId(parse_word(&words[1])?)) };
        let new = match &words[2..] {
            [] => None,
            [id, store, listen, client] => {
                let addresses = Addresses { listen: parse_word(listen)?, client: parse_word(client)? };
                Some((NodeId(parse_word(id)?), StoreId(parse_word(store)?), addresses))
            }
            _ => return None,
        };
        let force = is(&words[0], "force");
        (force || is(&words[0], "change")).then_some(Request::Local(Local::Change(ChangeRequest {
            old,
            new,
            force,
        })))
    };
    request().ok_or_else(|| Reply::error("ERR syntax error: use `kv add`, `kv replace` or `kv remove`"))
}

fn read(read: Read) -> Parsed {
    Ok(Request::Op(Op::Read(read)))
}

fn local(request: Local) -> Parsed {
    Ok(Request::Local(request))
}

fn reply(reply: Reply) -> Parsed {
    Ok(Request::Reply(reply))
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn wrong_arity(name: &str) -> Reply {
    Reply::error(format!("ERR wrong number of arguments for '{name}' command"))
}

fn unknown_subcommand(found: &[u8], known: &str) -> Reply {
    Reply::error(format!("ERR unknown subcommand '{}', or wrong arguments: try {known}", shortened(found)))
}

fn shortened(word: &[u8]) -> String {
    String::from_utf8_lossy(word).chars().take(64).collect()
}
