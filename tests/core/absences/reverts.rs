//! Each file of `models/reverts` still fits the source, and names a test.

use std::collections::BTreeSet;
use std::fs;

use serde::Deserialize;

use super::{links, root};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Revert {
    name: String,
    why: String,
    test: String,
    edit: Vec<Edit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    file: String,
    find: String,
    replace: String,
}

#[test]
fn every_revert_fits_the_source() {
    let folder = root().join("models/reverts");
    let paths = links::files(&folder, "toml");
    let mut names = BTreeSet::new();
    assert!(!paths.is_empty());
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let revert: Revert = toml::from_str(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let name = revert.name;
        assert_eq!(path.file_stem(), Some(name.as_ref()));
        assert_ne!(path.parent(), Some(folder.as_path()), "{name}: move it into the folder of its family");
        assert!(names.insert(name.clone()), "{name}: two folders have this name");
        assert!(!revert.why.is_empty() && !revert.test.is_empty() && !revert.edit.is_empty(), "{name}");
        for Edit { file, find, replace } in revert.edit {
            let source = fs::read_to_string(root().join(&file)).unwrap_or_default();
            assert_eq!(source.matches(&find).count(), 1, "{name}: the text to find in {file}");
            assert_ne!(find, replace, "{name}");
        }
    }
}
