//! The guards that work on the text of a statement. We need them because SQLite's authorizer is not told
//! about conflict clauses, and is not called again for a cached statement.

use std::iter::from_fn;

use super::{NO_TRANSACTION, Scope, USE_THE_POOL, functions};
use crate::Refusal;

/// Our own tables have this prefix, and it also appears in our own cached queries. The application's SQL may
/// not contain it, so it can neither touch those tables nor share those cached statements.
const RESERVED: &str = "QUORATE_";

pub(crate) fn check_text(text: &str, scope: Scope) -> Result<(), Refusal> {
    let text = text.to_ascii_uppercase();
    // Look for the prefix even inside quotes, because SQLite accepts a string literal as a table name.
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

/// Checks the SQL of a trigger for calls to forbidden functions. SQLite compiles a trigger only along with a
/// statement that fires it. Without this check the migration would succeed, and every such statement would
/// then be refused.
pub(crate) fn check_trigger(text: &str) -> Result<(), Refusal> {
    let text = text.to_ascii_lowercase();
    let tokens: Vec<_> = tokens(&text).collect();
    // A stack with the token before each open parenthesis. Its top is the name of the function whose
    // arguments we are in.
    let mut calls = Vec::new();
    for window in tokens.windows(3) {
        let violation = match *window {
            // Match only calls without arguments, and `randomblob`. A name such as `changes` or `time` with
            // something in parentheses may be a table with a list of columns.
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

/// If `token` is forbidden after the two `earlier` tokens, returns the advice for the error message. We need
/// that context, because most keywords are also valid column names.
fn remedy_for(earlier: [&str; 2], token: &str, scope: Scope) -> Option<&'static str> {
    Some(match (earlier, token) {
        ([_, ";"], "BEGIN" | "COMMIT" | "ROLLBACK" | "SAVEPOINT" | "RELEASE") => NO_TRANSACTION,
        ([_, ";"], "PRAGMA") => {
            "remove it. Foreign keys are on in commands, and are checked at the end of a migration"
        }
        ([_, ";"], "EXPLAIN") => USE_THE_POOL,
        // `ANALYZE` loads statistics into memory, where they survive a rollback but not a restart. Nodes
        // could then choose different query plans.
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
        // After `:`, `@` or `.`, the word is the name of a parameter or a column, not a keyword.
        ([_, ":" | "@" | "."], _) => return None,
        (_, "CURRENT_TIMESTAMP" | "CURRENT_DATE" | "CURRENT_TIME") => functions::PASS_THE_TIME,
        _ => return None,
    })
}

/// Splits SQL into words, quoted strings and single punctuation characters, skipping whitespace and comments.
pub(crate) fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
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

/// The length of the token or comment at the start of `text`. A string with an escaped (doubled) quote comes
/// out as two adjacent strings, which makes no difference to the guards.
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
