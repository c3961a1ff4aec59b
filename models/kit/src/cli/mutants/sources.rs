//! Edits source files, and restores them.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// The source files of a workspace.
pub(crate) struct Sources<'a> {
    pub(crate) root: &'a Path,
    /// Text that we have appended to one of the files ourselves. It is ignored when we count the matches of
    /// an edit.
    pub(crate) appendix: &'a str,
}

/// A new text for one file.
#[derive(Debug)]
pub(crate) struct Change {
    /// The file, relative to the workspace's root.
    pub(crate) file: PathBuf,
    pub(crate) before: String,
    pub(crate) after: String,
}

/// Changes of the sources. They are reverted on drop.
#[derive(Debug)]
pub(crate) struct AppliedEdits {
    /// The edited files, with their text before the edits.
    before: Vec<(PathBuf, String)>,
}

impl Drop for AppliedEdits {
    fn drop(&mut self) {
        for (file, text) in &self.before {
            // We can ignore a failure. In the real tree, git can restore the file, and in the workspace copy
            // the next sync does.
            let _restored = fs::write(file, text);
        }
    }
}

impl Sources<'_> {
    /// Replaces `find` with `replace` in the pending `changes` to `file`, without writing anything. Fails
    /// unless `find` occurs exactly once.
    pub(crate) fn edit(
        &self,
        changes: &mut Vec<Change>,
        file: &Path,
        find: &str,
        replace: &str,
    ) -> Result<(), String> {
        let place = changes.iter().position(|change| change.file == file).unwrap_or(changes.len());
        if place == changes.len() {
            let before = self.read(file)?;
            changes.push(Change { file: file.to_owned(), after: before.clone(), before });
        }
        let text = &mut changes[place].after;
        match occurrences(text.strip_suffix(self.appendix).unwrap_or(text), find) {
            1 => *text = text.replacen(find, replace, 1),
            0 => return Err(format!("its text does not occur in {}", file.display())),
            many => return Err(format!("its text occurs {many} times in {}, not once", file.display())),
        }
        Ok(())
    }

    /// Writes `changes` to disk. Dropping the result restores the original files.
    pub(crate) fn apply(&self, changes: Vec<Change>) -> Result<AppliedEdits, String> {
        let mut applied = AppliedEdits { before: Vec::new() };
        for Change { file, before, after } in changes {
            let file = self.root.join(file);
            applied.before.push((file.clone(), before));
            fs::write(&file, after).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        Ok(applied)
    }

    /// The text of `file`.
    pub(crate) fn read(&self, file: &Path) -> Result<String, String> {
        let inside = file.components().all(|part| matches!(part, Component::Normal(_)));
        let path = self.root.join(file);
        if !inside || !path.is_file() {
            return Err(format!("there is no file {}", file.display()));
        }
        fs::read_to_string(path).map_err(|error| format!("{}: {error}", file.display()))
    }
}

/// The number of occurrences of `find` in `text`, including overlapping ones; 0 if `find` is empty.
fn occurrences(text: &str, find: &str) -> usize {
    if find.is_empty() {
        return 0;
    }
    text.char_indices().filter(|(place, _)| text[*place..].starts_with(find)).count()
}
