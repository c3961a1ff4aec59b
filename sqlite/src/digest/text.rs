//! What the digest reads in the text of SQL, because no pragma shows it. A wrong "may" only makes it cover more rows.

use crate::guards::tokens;

const QUOTES: [char; 3] = ['"', '`', '\''];

/// Whether `sql` may choose `REPLACE` for a conflict.
pub(super) fn may_replace(sql: &str) -> bool {
    may_contain_keyword(sql, b"REPLACE")
}

/// Whether `sql` may choose `FAIL`.
pub(super) fn may_fail(sql: &str) -> bool {
    may_contain_keyword(sql, b"FAIL")
}

/// Searches strings and comments too, because `tokens` takes the parameter `$a(')` for the start of a string. A longer
/// word, or a call such as `replace(..)`, does not count.
fn may_contain_keyword(sql: &str, keyword: &[u8]) -> bool {
    let continues = |next: &u8| next.is_ascii_alphanumeric() || matches!(next, b'_' | b'(');
    sql.as_bytes()
        .windows(keyword.len() + 1)
        .filter_map(<[u8]>::split_last)
        .any(|(next, word)| word.eq_ignore_ascii_case(keyword) && !continues(next))
}

/// Whether one of `tokens` may be the table or column `name`.
pub(super) fn may_mention<'a>(mut tokens: impl Iterator<Item = &'a str>, name: &str) -> bool {
    // `tokens` splits a name at a quote that it contains, so we compare only the part before that quote.
    let start = name.split(QUOTES).next().unwrap_or_default();
    tokens.any(|token| {
        let unquoted = match token.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']'),
            None => token.strip_prefix(QUOTES),
        };
        unquoted.unwrap_or(token).split(QUOTES).next().is_some_and(|it| it.eq_ignore_ascii_case(start))
    })
}

/// Whether the `tokens` of an expression may use `column`. Unlike a table, a column cannot be named by a string.
pub(super) fn may_use<'a>(tokens: impl Iterator<Item = &'a str>, column: &str) -> bool {
    may_mention(tokens.filter(|token| !token.starts_with('\'')), column)
}

/// The tokens of the expressions `AS (..)` in a `CREATE TABLE` statement.
pub(super) fn generating_tokens(sql: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_usize;
    let mut follows_as = false;
    tokens(sql).filter(move |token| {
        match *token {
            "(" if follows_as || depth > 0 => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            _ => {}
        }
        follows_as = token.eq_ignore_ascii_case("AS");
        depth > 0
    })
}

/// The tokens of the statements in a `CREATE TRIGGER` statement.
pub(super) fn body_tokens(sql: &str) -> impl Iterator<Item = &str> {
    tokens(sql).skip_while(|token| !token.eq_ignore_ascii_case("BEGIN"))
}

/// The terms of `CREATE INDEX .. (term, term)`, each with its `COLLATE` and its direction.
pub(super) fn terms_of(sql: &str) -> Vec<&str> {
    let mut terms = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for token in tokens(sql).skip_while(|token| *token != "(") {
        let at = offset(sql, token);
        match (token, depth) {
            ("(", 0) => (start, depth) = (at + 1, 1),
            ("," | ")", 1) => {
                terms.push(&sql[start..at]);
                start = at + 1;
                if token == ")" {
                    break;
                }
            }
            ("(", _) => depth += 1,
            (")", _) => depth -= 1,
            _ => {}
        }
    }
    terms
}

/// `term` without its last word, if that is `ASC` or `DESC`. A column may have such a name too.
pub(super) fn without_direction(term: &str) -> Option<&str> {
    let last = tokens(term).last()?;
    (last.eq_ignore_ascii_case("ASC") || last.eq_ignore_ascii_case("DESC"))
        .then(|| &term[..offset(term, last)])
}

/// The condition of `CREATE INDEX .. WHERE condition`, without a comment at its end.
pub(super) fn condition_of(sql: &str) -> Option<&str> {
    let keyword = tokens(sql).find(|token| token.eq_ignore_ascii_case("WHERE"))?;
    let last = tokens(sql).last()?;
    sql.get(offset(sql, keyword) + keyword.len()..offset(sql, last) + last.len())
}

fn offset(sql: &str, token: &str) -> usize {
    token.as_ptr().addr() - sql.as_ptr().addr()
}
