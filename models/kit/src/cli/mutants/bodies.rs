//! Finds the function bodies in a Rust file that `schemata.rs` can replace with a run-time `match` between
//! the original and mutated versions.

use std::ops::Range;

/// A token's byte offset and text.
type Token<'a> = (usize, &'a str);

/// The byte ranges, including the braces, of the bodies of the outermost functions in `text`.
///
/// We leave out bodies that also have an effect at compile time, because a run-time `match` cannot switch
/// that: a `const fn`, a function that returns `impl Trait` or contains an `impl` block, and a function in
/// the definition or the arguments of a macro. For a function that returns `impl Trait`, we return the bodies
/// of its `async` blocks instead, because they can be switched without affecting the return type.
pub(super) fn exchangeable(text: &str) -> Vec<Range<usize>> {
    let tokens = tokens(text);
    let word = |at: usize| tokens.get(at).map_or("", |token| token.1);
    let (mut bodies, mut at) = (Vec::new(), 0);
    while at < tokens.len() {
        if word(at) == "!" {
            let is_definition = at > 0 && word(at - 1) == "macro_rules";
            at = group_end(&tokens, at + 1 + usize::from(is_definition));
        } else if word(at) == "fn" && word(at + 1) != "(" {
            let mut qualifiers = (0..at).rev().map(word).take_while(|word| !matches!(*word, "{" | "}" | ";"));
            let is_const = qualifiers.any(|word| word == "const");
            let mut arrow = None;
            while !matches!(word(at), "{" | ";" | "") {
                arrow = arrow.or((word(at) == "-").then_some(at));
                at = group_end(&tokens, at) + 1;
            }
            let end = group_end(&tokens, at);
            let has_impl = |mut range: Range<usize>| range.any(|at| word(at) == "impl");
            if word(end) == "}" && !is_const && !has_impl(at..end) {
                if has_impl(arrow.unwrap_or(at)..at) {
                    continue;
                }
                bodies.push(tokens[at].0..tokens[end].0 + 1);
            }
            at = end;
        } else if let ["async", "{", _] | ["async", "move", "{"] = [at, at + 1, at + 2].map(word) {
            let start = at + 1 + usize::from(word(at + 1) == "move");
            at = group_end(&tokens, start);
            bodies.extend(tokens.get(at).map(|end| tokens[start].0..end.0 + 1));
        }
        at += 1;
    }
    bodies
}

/// The index of the bracket that closes the one at `start`. Returns `start` if that token is not a bracket.
fn group_end(tokens: &[Token<'_>], start: usize) -> usize {
    let mut depth = 0;
    let closes = |at: &usize| {
        match tokens[*at].1 {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth <= 0
    };
    (start..tokens.len()).find(closes).unwrap_or(tokens.len())
}

/// The words, literals and single punctuation marks of `text`.
fn tokens(text: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut at) = (Vec::new(), 0);
    while at < text.len() {
        let rest = &text[at..];
        let token = &rest[..token_length(rest).unwrap_or(rest.len())];
        if !(token.trim().is_empty() || token.starts_with("//") || token.starts_with("/*")) {
            tokens.push((at, token));
        }
        at += token.len();
    }
    tokens
}

/// The length of the token or comment at the start of `text`. `None` if it runs to the end of the text.
fn token_length(text: &str) -> Option<usize> {
    let through = |from: usize, end: &str| Some(from + text.get(from..)?.find(end)? + end.len());
    let word = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_')?;
    let quote = text.len() - text[word..].trim_start_matches('#').len();
    if matches!(&text[..word], "r" | "br" | "cr") && text[quote..].starts_with('"') {
        return through(quote + 1, &format!("\"{}", &text[word..quote]));
    }
    let bytes = text.as_bytes();
    match bytes {
        _ if word > 0 => Some(word),
        [b'/', b'/', ..] => through(0, "\n"),
        [b'/', b'*', ..] => {
            let (mut at, mut depth) = (2, 1);
            while depth > 0 {
                (at, depth) = match bytes.get(at..at + 2)? {
                    b"/*" => (at + 2, depth + 1),
                    b"*/" => (at + 2, depth - 1),
                    _ => (at + 1, depth),
                };
            }
            Some(at)
        }
        [b'"', ..] => {
            let mut at = 1;
            while *bytes.get(at)? != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        [b'\'', b'\\', ..] => through(3, "'"),
        // A quote starts a char literal only if another one follows two characters later. Otherwise it starts
        // a lifetime.
        [b'\'', ..] if text.chars().nth(2) == Some('\'') => through(1, "'"),
        _ => text.chars().next().map(char::len_utf8),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(text: &str) -> Vec<&str> {
        exchangeable(text).into_iter().map(|body| &text[body]).collect()
    }

    #[test]
    fn only_the_bodies_of_outermost_functions_are_found() {
        let text = "#![no_std] type F = fn(u8); struct S { a: u8 }
            trait T { fn declared(&self) -> [u8; 2]; fn given() -> ! { one() } }
            impl<const N: usize> S { fn a(S { a }: S, f: impl Fn()) where u8: Copy { fn inner() {} two() } }";
        assert_eq!(bodies(text), ["{ one() }", "{ fn inner() {} two() }"]);
    }

    #[test]
    fn comments_and_literals_neither_start_nor_end_a_body() {
        for inside in [
            "// }\n",
            "/* /* } */ } */",
            r#""\"}\\""#,
            r##"br#"\"}"#"##,
            r#"r"\""#,
            r#"'}', '"', '\'', '\\', 'é', '{'"#,
            "'a: loop { f::<'a>() }",
        ] {
            let text = format!(
                "/// fn no() {{}}\nconst A: &str = \"fn no() {{}}\"; fn a() {{ {inside} }} mod m {{}}"
            );
            assert_eq!(bodies(&text), [format!("{{ {inside} }}")]);
        }
    }

    #[test]
    fn bodies_with_effects_at_compile_time_are_left_out() {
        for item in [
            "pub const fn a() { 1 }",
            "const unsafe extern \"C\" fn a() { 1 }",
            "fn a() -> (u8, impl Copy) { (1, 1) }",
            "fn a() { impl Drop for S { fn drop(&mut self) {} } }",
            "macro_rules! m { () => { fn a() { 1 } } }",
            "const A: &str = stringify!(fn a() { 1 });",
        ] {
            assert_eq!(bodies(&format!("{item} fn b() {{ 2 }}")), ["{ 2 }"], "{item}");
        }
    }

    #[test]
    fn async_blocks_stand_in_for_an_opaque_function() {
        let text = "fn a() -> impl Future { f(async { 1 }); async move { async { 2 } } } async fn b() { 3 }";
        assert_eq!(bodies(text), ["{ 1 }", "{ async { 2 } }", "{ 3 }"]);
    }

    #[test]
    fn a_text_that_ends_early_has_no_body() {
        let text = "m!(é); fn a(b: [u8; 1]) { /* é */ r#\"é\"#; \"\\é\"; '\\é'; 'é' }";
        for (end, _) in text.char_indices() {
            assert_eq!(bodies(&text[..end]), [""; 0]);
        }
    }
}
