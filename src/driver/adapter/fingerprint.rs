//! Keeps a node away from the store of another cluster, in the families whose protocols cannot notice that.
//!
//! Staging and production often share a cluster id. A CRDT replica on the other side's store would merge both
//! clusters for good. But the two have different secrets, so we record the fingerprints of our authorities in a
//! label beside the store (see `store/label.rs`), and compare them at each start.
//!
//! Authorities from PEM files are not recorded, because they are replaced while the node runs.

use std::path::Path;

use crate::driver::network::options::Options;
use crate::driver::store::StoreError;
use crate::driver::store::label::Label;

/// The proof that a store was not last used with another secret.
pub(in crate::driver) struct Fingerprint {
    label: Label,
    /// The text that the label should have, if it does not have it yet.
    update: Option<String>,
}

impl Fingerprint {
    /// Fails if the open store in `directory` has fingerprints, and `options` share none of them. While a secret
    /// is replaced, each start shares one with the previous start. Writes nothing.
    pub(in crate::driver) fn check(directory: &Path, options: &Options) -> Result<Self, StoreError> {
        let label = Label::open(directory, "fingerprint")?;
        let ours = options.fingerprints();
        let recorded = label.read()?;
        let is_shared = |text: &String| text.split(' ').any(|found| ours.iter().any(|own| own == found));
        if !recorded.as_ref().is_none_or(is_shared) {
            return Err(StoreError::OtherSecret { path: label.path() });
        }
        let text = ours.join(" ");
        let update = (text != recorded.unwrap_or_default()).then_some(text);
        Ok(Self { label, update })
    }

    /// Records our fingerprints. Call this just before the node connects. A start that fails earlier, for example
    /// on the store of another program, must not claim that store.
    pub(in crate::driver) fn record(self) -> Result<(), StoreError> {
        self.update.map_or(Ok(()), |text| self.label.write(&text))
    }
}
