//! The optional parts of a spec.

use super::{CoverageClasses, Environment, Liveness, ReductionClaims, Rendering, Spec};

/// The optional traits that a protocol implements beside [`Spec`], as objects. The default has none of them.
///
/// ```
/// # use quorate_check::spec::{Environment, Extensions, Rendering, Spec};
/// # fn extensions<S: Spec + Environment<S> + Rendering<S>>(spec: &S) -> Extensions<'_, S> {
/// Extensions { environment: spec, rendering: spec, ..Extensions::default() }
/// # }
/// ```
pub struct Extensions<'a, S: Spec> {
    /// Initial states, bounds on rounds or terms, random choices, partitions, clocks and operator errors.
    pub environment: &'a dyn Environment<S>,
    /// Symmetry and partial-order reduction. Only symmetry is verified: test other claims with the command `reductions`.
    pub reductions: &'a dyn ReductionClaims<S>,
    /// What traces and drawings show.
    pub rendering: &'a dyn Rendering<S>,
    /// The phases and inputs that checks should reach.
    pub coverage: &'a dyn CoverageClasses<S>,
    /// The fairness that liveness properties assume.
    pub liveness: &'a dyn Liveness<S>,
}

impl<S: Spec> Default for Extensions<'_, S> {
    fn default() -> Self {
        Self {
            environment: &Defaults,
            reductions: &Defaults,
            rendering: &Defaults,
            coverage: &Defaults,
            liveness: &Defaults,
        }
    }
}

/// Every optional trait with its default methods.
struct Defaults;

impl<S: Spec> Environment<S> for Defaults {}
impl<S: Spec> ReductionClaims<S> for Defaults {}
impl<S: Spec> Rendering<S> for Defaults {}
impl<S: Spec> CoverageClasses<S> for Defaults {}
impl<S: Spec> Liveness<S> for Defaults {}
