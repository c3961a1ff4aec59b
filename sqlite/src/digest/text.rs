//! What the digest reads in the text of SQL, because no pragma shows it. A wrong "may" only makes it cover more rows.

use crate::guards::tokens;

const QUOTES: [char; 3] = ['"', '`', '\''];

/// The JSON functions that treat a text the same whether or not it is the result of another JSON function.
const JSON_READERS: [&str; 7] =
    ["json", "jsonb", "json_extract", "jsonb_extract", "json_type", "json_valid", "json_array_length"];

/// Whether `sql` may choose `REPLACE` for a conflict.
pub(super) fn may_replace(sql: &str) -> bool {
    may_contain(sql, |[before, word, after]| {
        let is_policy = is_any(before, &["OR", "CONFLICT"]) && after != "(";
        is_any(word, &["REPLACE"]) && (is_policy || is_any(after, &["INTO"]))
    })
}

/// Whether `sql` may choose `FAIL`.
pub(super) fn may_fail(sql: &str) -> bool {
    may_contain(sql, |[_, word, _]| is_any(word, &["FAIL"]))
}

/// Whether three tokens in a row may be `wanted`. A parameter such as `$a(')` could hide any of the later ones from us.
fn may_contain(sql: &str, wanted: impl Fn([&str; 3]) -> bool) -> bool {
    let is_parameter = |token: &str| token.starts_with(['$', ':', '@', '#']);
    let mut window = [""; 3];
    tokens(sql).chain([""]).any(|token| {
        window = [window[1], window[2], token];
        wanted(window) || (token == "(" && (is_parameter(window[1]) || is_any(window[0], &[":", "@", "#"])))
    })
}

fn is_any(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}

/// Whether the `tokens` of an expression may call a function such as `json_array`. That embeds an argument which is the
/// result of another JSON function, but quotes an equal text.
pub(super) fn may_embed_json<'a>(mut tokens: impl Iterator<Item = &'a str>) -> bool {
    let mut previous = "";
    tokens.any(|token| {
        let name =
            std::mem::replace(&mut previous, token).trim_matches(['"', '`', '[', ']']).to_ascii_lowercase();
        token == "(" && (name == "subtype" || (name.starts_with("json") && !is_any(&name, &JSON_READERS)))
    })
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

/// The tokens of a `CREATE TRIGGER` statement that follow one of the `keywords`, and so may name a table that it writes.
pub(super) fn targets<'a>(sql: &'a str, keywords: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
    let mut previous = "";
    let body = tokens(sql).skip_while(|token| !is_any(token, &["BEGIN"]));
    // The table may have the name of its database before it.
    body.filter(move |token| {
        let previous = std::mem::replace(&mut previous, token);
        previous == "." || is_any(previous, keywords)
    })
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
    is_any(last, &["ASC", "DESC"]).then(|| &term[..offset(term, last)])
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
