//! No Markdown file has a dead link into the repository, and no doc comment links a page that the manual lacks.

use std::fs;
use std::path::{Path, PathBuf};

use super::{assert_none, root};

/// These folders have the output of tools, or thousands of inputs.
const SKIPPED: &[&str] = &[".git", "target", "corpus", "grown", "artifacts"];

#[test]
fn no_page_has_a_dead_link() {
    let pages = files(root(), "md");
    assert!(pages.len() > 50, "only {} pages were found", pages.len());
    let dead = pages.iter().flat_map(|page| dead_links(page, &fs::read_to_string(page).unwrap()));
    assert_none(&dead.collect::<Vec<_>>());
}

/// The core cannot name the module `manual`, so it links the HTML of a page, which rustdoc does not check.
#[test]
fn each_guide_that_the_reference_links_exists() {
    let mut complaints = Vec::new();
    let mut count = 0;
    for file in files(&root().join("src"), "rs") {
        let text = fs::read_to_string(&file).unwrap();
        let definitions =
            text.split("[`docs/").skip(1).filter_map(|rest| rest.lines().next()?.split_once("`]: "));
        for (page, target) in definitions.filter(|(_, target)| target.contains("manual")) {
            count += 1;
            let module = Path::new(page).file_stem().unwrap().to_string_lossy().replace('-', "_");
            let names_module = target.split(['/', ':', '"']).any(|part| part == module);
            if !root().join("docs").join(page).exists() || !names_module {
                complaints.push(format!("{}: docs/{page} is missing, or is not {target}", file.display()));
            }
        }
    }
    assert!(count > 10, "only {count} links were found");
    assert_none(&complaints);
}

#[test]
fn each_kind_of_dead_link_is_found() {
    let count = |text: &str| dead_links(&root().join("README.md"), text).len();
    for dead in [
        "[a](missing.md)",
        "![a](docs/missing.svg)",
        "[a label\nof two lines](src/missing.rs)",
        "[a](CONTRIBUTING.md#missing)",
        "[a](#comment)\n```sh\n# comment\n```",
        "[`A`]\n\n[`A`]: src/missing.rs \"quorate::A\"",
        "[`A`] has no definition",
        "[a](src/core/foundation/time.rs \"quorate::id::NodeId\")",
        "`code on\ntwo lines` and [a](missing.md)",
        "[a][missing] and [`B`][b]\n\n[b]: src",
    ] {
        assert_eq!(count(dead), 1, "{dead}");
    }
    for sound in [
        "[a](CONTRIBUTING.md#rules), [`b`](src) and [c](https://example.com/missing.md)",
        "## The `Config`, and more\n[a](#the-config-and-more)",
        "[`Time`]\n\n[`Time`]: src/core/foundation/time.rs \"quorate::time::Time\"",
        "[a](src/core/foundation/time.rs \"quorate::time#section\")",
        "`calls[0][1]`",
        "`calls[0](missing)`\n```\ncalls[0](missing)\n```",
    ] {
        assert_eq!(count(sound), 0, "{sound}");
    }
}

/// The files below `folder` with this extension. A symbolic link is omitted: the links in its text are relative to its original.
pub fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        let path = entry.path();
        if kind.is_dir() && !SKIPPED.iter().any(|name| path.ends_with(name)) {
            found.extend(files(&path, extension));
        } else if kind.is_file() && path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

fn dead_links(page: &Path, text: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for line in &with_closed_spans(prose(text)) {
        for target in targets(line).into_iter().filter(|target| !target.contains("://")) {
            if let Err(reason) = follow(page, text, target) {
                complaints.push(format!("{}: the link to {target} is dead: {reason}", page.display()));
            }
        }
        for (file, item) in
            titled_items(line).filter(|(file, item)| lacks_item(&page.with_file_name(file), item))
        {
            complaints.push(format!("{}: the link to {item} is wrong: {file} lacks it", page.display()));
        }
        for label in labels(line).into_iter().filter(|label| !text.contains(&format!("\n[{label}]: "))) {
            complaints.push(format!("{}: the link [{label}] has no definition", page.display()));
        }
    }
    complaints
}

/// The lines outside of blocks of code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Code within a line may continue on the next one. That line then gets an opening backtick, so that each line can be read alone.
fn with_closed_spans<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut is_open = false;
    let mut result = Vec::new();
    for line in lines {
        let line = if is_open && !line.is_empty() { format!("`{line}") } else { line.to_owned() };
        is_open = line.matches('`').count() % 2 == 1;
        result.push(line);
    }
    result
}

/// The file and the name of the item, for each link in `line` whose title is a path in `quorate`.
fn titled_items(line: &str) -> impl Iterator<Item = (&str, &str)> {
    line.match_indices(" \"quorate::").filter_map(|(at, _)| {
        let (before, title) = line.split_at(at);
        let file = before.rsplit(['(', ' ']).next()?;
        let path = title.trim_start_matches([' ', '"']).split(['"', '#', '(']).next()?;
        Some((file, path.rsplit("::").next()?))
    })
}

/// Whether `file` exists, but is not the module `item`, and has that name only in comments and imports.
fn lacks_item(file: &Path, item: &str) -> bool {
    let Ok(source) = fs::read_to_string(file) else { return false };
    let code =
        source.lines().map(str::trim).filter(|line| !line.starts_with("//") && !line.starts_with("use "));
    let mut words = code.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_'));
    !is_module(file, item) && !words.any(|word| word == item)
}

/// Whether `file` is `item.rs` or `item/mod.rs`. The module `commit_on_raft` is `on_raft/commit/mod.rs`.
fn is_module(file: &Path, item: &str) -> bool {
    let folder =
        item.strip_suffix("_on_raft").map_or_else(|| item.to_owned(), |name| format!("on_raft/{name}"));
    file.ends_with(format!("{item}.rs")) || file.ends_with(format!("{folder}/mod.rs"))
}

/// The targets of the links, pictures and definitions of links in `line`.
fn targets(line: &str) -> Vec<&str> {
    let outside_of_code = line.split('`').step_by(2);
    let inline = outside_of_code.flat_map(|part| part.split("](").skip(1));
    let definition = line.strip_prefix('[').and_then(|rest| rest.split_once("]: ")).map(|(_, target)| target);
    inline.chain(definition).filter_map(|rest| rest.split([')', ' ']).next()).collect()
}

/// The labels in `line` that need a definition: an item in brackets, and the second brackets of `[text][label]`.
fn labels(line: &str) -> Vec<String> {
    let items = line.split("[`").skip(1).filter_map(|rest| rest.split_once("`]"));
    let items = items.filter(|(_, rest)| !rest.starts_with(['(', '['])).map(|(item, _)| format!("`{item}`"));
    let outside_of_code = line.split('`').step_by(2);
    let named = outside_of_code.flat_map(|part| part.split("][").skip(1));
    items.chain(named.filter_map(|rest| Some(rest.split_once(']')?.0.to_owned()))).collect()
}

fn follow(page: &Path, text: &str, target: &str) -> Result<(), &'static str> {
    let (relative, section) = target.split_once('#').unwrap_or((target, ""));
    let file = if relative.is_empty() { page.to_owned() } else { page.with_file_name(relative) };
    if !file.exists() {
        return Err("there is no such file");
    }
    if section.is_empty() {
        return Ok(());
    }
    let linked = match relative {
        "" => text.to_owned(),
        _ => fs::read_to_string(file).map_err(|_| "only a page has sections")?,
    };
    let has_section = prose(&linked).filter_map(section_id).any(|id| id == section);
    if has_section { Ok(()) } else { Err("that page has no such section") }
}

/// The id of a heading: its words in lower case, joined by hyphens.
fn section_id(line: &str) -> Option<String> {
    let mut heading = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase();
    heading.retain(|character| character.is_alphanumeric() || " -_".contains(character));
    Some(heading.replace(' ', "-"))
}
