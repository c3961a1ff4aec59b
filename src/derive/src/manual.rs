//! Turns the Markdown pages of the manual into modules for rustdoc.
//!
//! A module is named after the file of its page, whatever its folder. So a page can change its folder, and retains its address.
//!
//! The pages link to files, so that they can be read in the repository. rustdoc needs paths of items instead. A link to a source file
//! has that path as its title:
//!
//! ```text
//! [`WalStore`]: ../../src/driver/store/wal_store.rs "quorate::driver::WalStore"
//! ```
//!
//! The manual cannot name an item of a package that depends on `quorate`. So the title of such a link is the page that rustdoc writes,
//! as in `"quorate_check/spec/trait.Spec.html"`. `.ci/doc-links` checks those.
//!
//! rustdoc also copies no files, so each picture is embedded in its page.
//! A link to a missing page, section, picture or item is an error, so the build of the documentation also checks the manual.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proc_macro2::TokenStream;
use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};
use quote::{format_ident, quote};

const FOLDER: &str = "docs";
/// The page that describes the module `manual` itself.
const INDEX: &str = "docs/README.md";

/// The manual of a package. All paths of pages and targets are relative to that package.
pub(crate) struct Manual {
    package: PathBuf,
    /// The text of each page, by its path.
    pages: BTreeMap<String, String>,
}

/// A link into the repository, or a picture there.
struct Link {
    place: Range<usize>,
    label: String,
    target: String,
    title: String,
    is_picture: bool,
}

impl Manual {
    pub(crate) fn read(package: PathBuf) -> Result<Self, String> {
        let mut manual = Self { package, pages: BTreeMap::new() };
        manual.read_folder(FOLDER).map_err(|error| format!("cannot read the folder {FOLDER}: {error}"))?;
        Ok(manual)
    }

    /// The text of the index, as a string literal.
    pub(crate) fn index(&self) -> Result<TokenStream, String> {
        let text = self.with_item_links(INDEX)?;
        Ok(quote!(#text))
    }

    /// One module for each other page. The compiler refuses two pages with one name.
    pub(crate) fn modules(&self) -> TokenStream {
        let mut modules = TokenStream::new();
        for page in self.pages.keys().filter(|page| *page != INDEX) {
            let name = format_ident!("{}", module_name(page));
            modules.extend(match self.with_item_links(page) {
                Ok(text) => quote!(#[doc = #text] pub mod #name {}),
                Err(error) => quote!(::core::compile_error!(#error);),
            });
        }
        modules
    }

    fn read_folder(&mut self, folder: &str) -> io::Result<()> {
        for entry in fs::read_dir(self.package.join(folder))? {
            let entry = entry?;
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() {
                self.read_folder(&path)?;
            } else if path.ends_with(".md") {
                self.pages.insert(path, fs::read_to_string(entry.path())?);
            }
        }
        Ok(())
    }

    /// The text of `page`, with links that work in rustdoc.
    fn with_item_links(&self, page: &str) -> Result<String, String> {
        let mut text = self.pages.get(page).ok_or_else(|| format!("{page} is missing"))?.clone();
        // From the end, so that a replacement moves no link that is still to come.
        for link in relative_links(&text).into_iter().rev() {
            let replacement = self.for_rustdoc(&link, page).map_err(|reason| {
                format!("{page} links to {}, but {reason}: correct the link", link.target)
            })?;
            text.replace_range(link.place, &replacement);
        }
        Ok(text)
    }

    fn for_rustdoc(&self, link: &Link, from: &str) -> Result<String, &'static str> {
        let label = &link.label;
        let (relative, section) = link.target.split_once('#').unwrap_or((&link.target, ""));
        let path = resolve(from, relative).ok_or("that is outside of the repository")?;
        if link.is_picture {
            return embedded_picture(label, &self.package.join(path));
        }
        if let Some(item) = link.title.strip_prefix("quorate::") {
            return Ok(format!("[{label}](crate::{item})"));
        }
        if link.title.starts_with("quorate_") {
            let all_packages = if from == INDEX { "../.." } else { "../../.." };
            return Ok(format!("[{label}]({all_packages}/{})", link.title));
        }
        // rustdoc has no page for an example or a script, so the reader gets its path.
        if !Path::new(&path).starts_with(FOLDER) {
            return Ok(format!("{label} (`{path}` in the repository)"));
        }
        let page = self.pages.get(&path).ok_or("the manual has no such page")?;
        let module = match path.as_str() {
            INDEX => "crate::manual".to_owned(),
            _ => format!("crate::manual::{}", module_name(&path)),
        };
        if section.is_empty() {
            return Ok(format!("[{label}]({module})"));
        }
        if !sections(page).iter().any(|id| id == section) {
            return Err("that page has no such section");
        }
        Ok(format!("[{label}]({module}#{section})"))
    }
}

fn module_name(page: &str) -> String {
    let file = page.rsplit_once('/').map_or(page, |(_, file)| file);
    file.trim_end_matches(".md").replace('-', "_")
}

/// The path that `relative` names on the page `from`, unless it leaves the package.
fn resolve(from: &str, relative: &str) -> Option<String> {
    if relative.is_empty() {
        return Some(from.to_owned());
    }
    let mut parts: Vec<_> = from.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

fn relative_links(text: &str) -> Vec<Link> {
    let mut links = Vec::new();
    for (event, place) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        let Event::Start(
            Tag::Link { link_type, dest_url, title, .. } | Tag::Image { link_type, dest_url, title, .. },
        ) = event
        else {
            continue;
        };
        let source = &text[place.clone()];
        let end_of_label = match link_type {
            LinkType::Inline => "](",
            LinkType::Reference => "][",
            _ => "]",
        };
        if let Some((start, _)) = source.rsplit_once(end_of_label)
            && let Some((_, label)) = start.split_once('[')
            && !dest_url.contains("://")
        {
            links.push(Link {
                place,
                label: label.to_owned(),
                target: dest_url.into_string(),
                title: title.into_string(),
                is_picture: source.starts_with('!'),
            });
        }
    }
    links
}

fn embedded_picture(description: &str, file: &Path) -> Result<String, &'static str> {
    if file.extension().is_none_or(|extension| extension != "svg") {
        return Err("only SVG pictures are embedded");
    }
    let picture = fs::read(file).map_err(|_| "that picture cannot be read")?;
    Ok(format!("![{description}](data:image/svg+xml;base64,{})", BASE64_STANDARD.encode(picture)))
}

/// The id of each heading: its words in lower case, joined by hyphens.
fn sections(page: &str) -> Vec<String> {
    let mut ids = Vec::new();
    let mut heading = String::new();
    for event in Parser::new(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|character| character.is_alphanumeric() || " -_".contains(character));
                ids.push(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    ids
}
