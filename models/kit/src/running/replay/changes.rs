//! Shows what a step changed, by comparing the `Debug` output of the machine before and after, field by
//! field.

/// Values longer than this are truncated. The reader can find the full value in the final state of the trace.
const VALUE_CHARACTERS_MAX: usize = 120;
/// How many characters of a truncated value to show before the first difference.
const CONTEXT_CHARACTERS: usize = 20;

/// Each field that has changed, such as `log.commit: 1 -> 2`.
pub(super) fn changed_fields(was: &str, is: &str) -> String {
    let mut changes = Vec::new();
    compare(&[], was, is, &mut changes);
    changes.join(", ")
}

fn compare(path: &[&str], was: &str, is: &str, changes: &mut Vec<String>) {
    if was == is {
        return;
    }
    if let (Some(before), Some(after)) = (Compound::parse(was), Compound::parse(is))
        && before.name == after.name
        && before.fields.iter().map(|(key, _)| key).eq(after.fields.iter().map(|(key, _)| key))
    {
        for (index, ((key, was), (_, is))) in before.fields.iter().zip(&after.fields).enumerate() {
            let index = index.to_string();
            let mut path = path.to_vec();
            // Extend the path with the field's name, or with its index in a tuple or list. If there is just
            // one unnamed field, as in a newtype, add nothing.
            path.extend(key.or((before.fields.len() > 1).then_some(&index)));
            compare(&path, was, is, changes);
        }
        return;
    }
    let colon = if path.is_empty() { "" } else { ": " };
    let common = was.chars().zip(is.chars()).take_while(|(was, is)| was == is).count();
    let is_long = [was, is].iter().any(|value| value.chars().count() > VALUE_CHARACTERS_MAX);
    let skipped = if is_long { common.saturating_sub(CONTEXT_CHARACTERS) } else { 0 };
    changes.push(format!("{}{colon}{} -> {}", path.join("."), cut(was, skipped), cut(is, skipped)));
}

fn cut(value: &str, skipped: usize) -> String {
    let dots = |is_cut| if is_cut { "..." } else { "" };
    let mut characters = value.chars().skip(skipped);
    let shown: String = characters.by_ref().take(VALUE_CHARACTERS_MAX).collect();
    format!("{}{shown}{}", dots(skipped > 0), dots(characters.next().is_some()))
}

/// The `Debug` output of a struct, tuple, list or map, split into its top-level fields.
struct Compound<'a> {
    name: &'a str,
    /// The values, each with its name or key if it has one.
    fields: Vec<(Option<&'a str>, &'a str)>,
}

impl<'a> Compound<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (name, body) = text.strip_suffix([')', ']', '}'])?.split_once(['(', '[', '{'])?;
        let field = |text| match split_outside_brackets(text, ':')[..] {
            [key, value] => (Some(key), value),
            _ => (None, text),
        };
        let fields = split_outside_brackets(body, ',').into_iter().map(field).collect();
        (!body.is_empty()).then_some(Self { name, fields })
    }
}

/// Splits at each `separator` that is neither inside brackets nor inside a string.
fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => _ = characters.next(),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ if character == separator && depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + separator.len_utf8();
            }
            _ => {}
        }
    }
    parts.push(text[start..].trim());
    parts
}

#[cfg(test)]
mod tests {
    use super::changed_fields;

    #[test]
    fn a_long_value_is_cut_around_its_change() {
        let [was, is] = [90, 91].map(|end| format!("{:?}", Vec::from_iter(0..end)));
        assert_eq!(changed_fields(&was, &is), "..., 85, 86, 87, 88, 89] -> ..., 85, 86, 87, 88, 89, 90]");
    }

    #[test]
    fn only_the_changed_fields_are_named() {
        for (was, is, expected) in [
            (
                "A { x: 1, b: B { t: T(1), v: [] } }",
                "A { x: 1, b: B { t: T(2), v: [7] } }",
                "b.t: 1 -> 2, b.v: [] -> [7]",
            ),
            ("P(0, None)", "P(0, Some(1))", "1: None -> Some(1)"),
            (r#"A { s: "(\", é", n: 1 }"#, r#"A { s: "(\", é", n: 2 }"#, "n: 1 -> 2"),
            ("{1: 2}", "{3: 2}", "{1: 2} -> {3: 2}"),
            (")(", "))", ")( -> ))"),
        ] {
            assert_eq!(changed_fields(was, is), expected);
        }
    }
}
