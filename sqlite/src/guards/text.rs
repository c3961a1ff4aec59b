//! The rules about the words of a statement. SQLite's authorizer sees neither conflict clauses nor a statement that is cached.

use std::iter::from_fn;

use super::{NO_TRANSACTION, Scope, USE_THE_POOL, functions};
use crate::Refusal;

/// The tables of this package have this prefix, and so do its cached queries.
const RESERVED: &str = "QUORATE_";

pub(crate) fn check_text(text: &str, scope: Scope) -> Result<(), Refusal> {
    let text = text.to_ascii_uppercase();
    // Also in quotes, because SQLite accepts a string as the name of a table.
    if text.contains(RESERVED) {
        return Err(Refusal::forbidden("the text quorate_", "choose another name, or pass a parameter"));
    }
    if text.contains('\0') {
        return Err(Refusal::forbidden("a NUL character", "it would end the statement, so pass a parameter"));
    }
    let mut earlier = [";", ";"];
    for token in tokens(&text) {
        if let Some(remedy) = remedy_for(earlier, token, scope) {
            return Err(Refusal::forbidden(token, remedy));
        }
        earlier = [earlier[1], token];
    }
    Ok(())
}

/// SQLite compiles a trigger only with a statement that fires it. So its migration would pass, and all such statements be refused.
pub(crate) fn check_trigger(text: &str) -> Result<(), Refusal> {
    let text = text.to_ascii_lowercase();
    let tokens: Vec<_> = tokens(&text).collect();
    // The token before each open bracket.
    let mut calls = Vec::new();
    for window in tokens.windows(3) {
        let violation = match *window {
            // With a list in its brackets, `changes` or `time` may be a table.
            [name, "(", ")"] | [name @ "randomblob", "(", _] => {
                functions::violation_of(name).or_else(|| functions::violation_with_clock(name))
            }
            ["(" | ",", "'now'" | "'localtime'" | "'utc'", "," | ")"] => {
                calls.last().copied().and_then(functions::violation_with_clock)
            }
            _ => None,
        };
        violation.map_or(Ok(()), Err)?;
        match window[1] {
            "(" => calls.push(window[0]),
            ")" => _ = calls.pop(),
            _ => {}
        }
    }
    Ok(())
}

/// `None` if `token` may follow the two `earlier` ones. Most keywords are also valid names of columns.
fn remedy_for(earlier: [&str; 2], token: &str, scope: Scope) -> Option<&'static str> {
    Some(match (earlier, token) {
        ([_, ";"], "BEGIN" | "COMMIT" | "ROLLBACK" | "SAVEPOINT" | "RELEASE") => NO_TRANSACTION,
        ([_, ";"], "PRAGMA") => {
            "remove it. Foreign keys are on in commands, and are checked at the end of a migration"
        }
        ([_, ";"], "EXPLAIN") => USE_THE_POOL,
        // The statistics in memory survive a rollback, and not a restart.
        ([_, ";"], "ANALYZE") => "nodes could choose different plans, so name an index with INDEXED BY",
        ([_, ";"], "VACUUM") => "remove it. The file shrinks by itself",
        ([_, ";"], "ATTACH" | "DETACH") => "only one database is replicated, so put the tables there",
        ([_, ";"], "CREATE" | "ALTER" | "DROP" | "REINDEX") if scope == Scope::Command => {
            "change the schema with `Sql::migrate`"
        }
        (["INSERT" | "UPDATE", "OR"] | ["ON", "CONFLICT"] | ["RAISE", "("], "ROLLBACK") => {
            "it would undo other commands too, so use ABORT"
        }
        ([_, "INITIALLY"], "DEFERRED") => "use an immediate foreign key, and write the parent row first",
        // The name of a parameter or a column.
        ([_, ":" | "@" | "."], _) => return None,
        (_, "CURRENT_TIMESTAMP" | "CURRENT_DATE" | "CURRENT_TIME") => functions::PASS_THE_TIME,
        _ => return None,
    })
}

/// Words, quoted texts and single signs, without spaces and comments.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    const BYTE_ORDER_MARK: char = '\u{feff}';
    let all = from_fn(move || {
        rest = rest
            .trim_start_matches(|it: char| (it.is_ascii() && it.is_whitespace()) || it == BYTE_ORDER_MARK);
        let (token, after) = rest.split_at(first_length(rest)?);
        rest = after;
        Some(token)
    });
    all.filter(|token| !token.starts_with("--") && !token.starts_with("/*"))
}

/// The length of the first token or comment. A doubled quote gives two adjacent tokens, which changes no rule.
fn first_length(text: &str) -> Option<usize> {
    let until =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    Some(match text.as_bytes() {
        [] => return None,
        [b'-', b'-', ..] => until(2, "\n"),
        [b'/', b'*', ..] => until(2, "*/"),
        [b'\'' | b'"' | b'`', ..] => until(1, &text[..1]),
        [b'[', ..] => until(1, "]"),
        _ => text.bytes().take_while(is_in_word).count().max(1),
    })
}
