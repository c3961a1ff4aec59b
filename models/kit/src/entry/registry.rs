//! The list of protocols that a command line offers. It lives outside `cli`, so that protocols can be
//! registered and simulated without that feature.

use std::ops::Range;
use std::path::PathBuf;

use crate::check::Protocol;
use crate::explore::WorldCheck;
use crate::spec::Spec;
use crate::world;

/// The names of the safety world and the liveness world that [`Registry::of_world`] creates.
pub(crate) const WORLDS_OF_ONE_SPEC: [&str; 2] = ["world", "liveness"];

/// The protocols of a command line, and how it is called.
#[allow(missing_debug_implementations, reason = "checks are closures at heart")]
#[allow(clippy::exhaustive_structs, reason = "written out by those who register protocols")]
pub struct Registry {
    /// How users call the command, for help texts and hints: `cargo verify`.
    pub command: &'static str,
    /// The protocols, in the order in which they are checked.
    pub protocols: Vec<Protocol>,
    /// Where the mutants are, and how they are applied.
    pub mutants: MutantConfig,
    /// The path by which a generated test reaches a protocol, with `{}` for its name: `crate::{}::protocol()`.
    pub test_path: &'static str,
}

impl Registry {
    /// A registry of `protocols` in a workspace with the same layout as this one.
    #[must_use]
    pub fn new(command: &'static str, protocols: Vec<Protocol>) -> Self {
        Self { command, protocols, mutants: MutantConfig::default(), test_path: "crate::{}::protocol()" }
    }

    /// A registry of one protocol with one world, which has the same limits at every [`Level`](crate::check::Level). In hints, the command
    /// is the path of this program. A generated test calls this function too, with the name of the spec's type as its spec.
    ///
    /// The world is named `world`. If the spec has a `LeadsTo`, a second one named `liveness` judges that under the same limits.
    #[must_use]
    pub fn of_world<S: Spec>(protocol: &'static str, spec: S, limits: world::Limits) -> Self {
        let test_path = expression_of_world(protocol, std::any::type_name::<S>(), &limits);
        let has_liveness = !spec.liveness_properties().is_empty();
        let setup = move |_| (spec.clone(), limits);
        let [safety, liveness] = WORLDS_OF_ONE_SPEC;
        let world = WorldCheck::new(protocol, safety, "everything within the limits", setup.clone());
        let mut protocol = Protocol::new(protocol, "this program").check(world);
        if has_liveness {
            protocol = protocol.liveness(liveness, "each fair run within the limits", setup);
        }
        // Leaked once per process: both texts must be `&'static str`, and are only known at run time.
        let program = std::env::args().next().unwrap_or_default();
        Self { test_path: test_path.leak(), ..Self::new(program.leak(), vec![protocol]) }
    }

    /// Simulates a protocol on one thread, up to the first failing one of `seeds`. The report has the
    /// [failure](crate::simulate::Report::failures) and a [short trace](crate::simulate::Report::explained). `None` if
    /// the protocol does not exist or has no simulation.
    #[must_use]
    pub fn simulate(
        &self,
        protocol: &str,
        seeds: Range<u64>,
        events: u64,
    ) -> Option<crate::simulate::Report> {
        let simulation = self.protocols.iter().find(|known| known.name == protocol)?.simulation.as_ref()?;
        let options = crate::simulate::Options { events, ..Default::default() };
        let plan = crate::simulate::Campaign {
            seeds,
            options,
            threads: 1,
            fail_fast: true,
            explained_max: 1,
            ..Default::default()
        };
        let stop = std::sync::atomic::AtomicBool::new(false);
        Some(crate::simulate::campaign(&**simulation, &plan, &std::sync::atomic::AtomicU64::new(0), &stop))
    }
}

/// The Rust expression with which a generated regression test rebuilds the protocol of
/// [`Registry::of_world`]. We only know the spec's type name, so the user has to fill in its fields unless it
/// is a unit struct.
fn expression_of_world(protocol: &str, spec_type: &str, limits: &world::Limits) -> String {
    let path = spec_type.split('<').next().unwrap_or_default();
    let spec = path.rsplit("::").next().unwrap_or_default();
    let lines = [
        "quorate_check::cli::Registry::of_world(".to_owned(),
        format!("    {protocol:?},"),
        format!("    {spec}, // the spec: add its fields, if `main` passes any"),
        format!("    quorate_check::world::{limits:?},"),
        ").protocols[0]".to_owned(),
    ];
    lines.join("\n    ")
}

/// Where the mutants of a workspace are, and how they are applied. The default is the layout of this workspace.
///
/// Mutants are built with the cargo profile `checks` if the workspace's manifest defines one, and otherwise with `dev`.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "built by callers, with a default for the rest")]
pub struct MutantConfig {
    /// The workspace's root; `None` asks cargo.
    pub root: Option<PathBuf>,
    /// The folder of the mutants, `PROTOCOL/NAME.toml`, relative to the root.
    pub folder: PathBuf,
    /// The package whose only binary is this command line.
    pub package: String,
    /// Whether that package has features that select its protocols, and builds with any subset of them. If so, only the
    /// protocols of the selected mutants are built.
    pub by_features: bool,
    /// The features that select a protocol, separated by commas. By default, that is the feature of the same name.
    pub features_of: fn(&str) -> String,
    /// The `lib.rs` of the crate that gets the flag for reached lines, relative to the root.
    pub marker_file: PathBuf,
    /// The name of that crate in the code of other crates.
    pub marker_crate: String,
    /// The file that defines [`reached`](crate::planted::reached), relative to the root; overwritten in the copy.
    pub reached_file: PathBuf,
    /// The function that this file defines.
    pub reached: fn() -> Option<bool>,
}

impl Default for MutantConfig {
    fn default() -> Self {
        Self {
            root: None,
            folder: "models/mutants".into(),
            package: "quorate-models".to_owned(),
            by_features: true,
            features_of: str::to_owned,
            marker_file: "src/lib.rs".into(),
            marker_crate: "quorate".to_owned(),
            reached_file: "models/kit/src/util/planted.rs".into(),
            reached: crate::planted::reached,
        }
    }
}
