//! The step that starts a child saga, and the registration of children with their parents.

use std::sync::Arc;

use super::{Defined, DefinedStep, Function, Saga};
use crate::config::ConfigError;
use crate::driver::sagas::{Failure, Step, Value};
use crate::internal::require;
use crate::saga::Kind;
use crate::saga::workflow::{Returned, Work};

impl<I: Value> Saga<I> {
    /// Adds a step that starts `child` and waits for it. `input` computes the child's input, and must have no effect. The step's result is
    /// that of the child's last step. If that step runs [for each](Self::for_each) item, or was skipped, there is no result.
    ///
    /// | the child | the step |
    /// |---|---|
    /// | has done all its steps | is done |
    /// | is compensated: after a refusal, its deadline or `cancel` | is refused |
    /// | is stuck or paused | waits |
    /// | is given up, or has a result that does not fit into the parent | is stuck |
    ///
    /// **Compensating the step compensates the child**, even if it has done all its steps. Such a child therefore stays
    /// [`Running`](crate::driver::sagas::Status::Running) until its parent ends, but its own deadline and `cancel` no longer apply.
    ///
    /// **A child with a pivot cannot be undone, so its step is the parent's pivot**, which counts as called once the child has started.
    /// Behind the parent's pivot, any child is a retriable step: if it is compensated, the step is stuck. A step starts only one child, so
    /// a retry does not help then. Use [`complete`](crate::driver::sagas::Sagas::complete) or `give_up`.
    ///
    /// [`Setup::with`](crate::driver::sagas::Setup::with) registers `child` with its parent. If several steps start the same
    /// saga, pass each the same value: two definitions with one name and version are rejected. The child may get a new
    /// [version](Self::version) while parents are open. As for any saga, keep the old one registered until its sagas have ended. Raise the
    /// parent's version too if the child gains or loses its pivot, or if the type of its result changes.
    ///
    /// A child starts even if the store is full. Under overload, the children of old parents go first, so set a
    /// [`concurrency`](Self::concurrency) for the child's steps, and a deadline for the parent.
    ///
    /// In a replicated store, the step waits until all nodes run a release with children, and level 3 is active.
    #[must_use]
    pub fn child<C: Value>(
        self,
        name: &str,
        child: &Saga<C>,
        input: impl Fn(Step<I>) -> Result<C, Failure> + Send + Sync + 'static,
    ) -> Self {
        let kind = match (self.defined.has_pivot(), child.defined.has_pivot()) {
            (true, _) => Kind::Retriable,
            (false, true) => Kind::Pivot,
            (false, false) => Kind::Compensatable,
        };
        let started = child.clone();
        let function = Function::Blocking(Arc::new(move |invocation| {
            let catalog = Arc::clone(&invocation.catalog);
            let input = input(Step::new(invocation)?)?;
            Ok(match catalog.encode(&input) {
                Ok(bytes) => Returned::Child {
                    name: Arc::clone(&started.defined.name),
                    version: started.defined.version,
                    input: bytes,
                    items: started.items(&input),
                },
                Err(error) => Returned::Mistaken(error.to_string().into()),
            })
        }));
        let mut parent = self.add::<()>(name, kind, Work::Child, Some(function), None);
        if let Some(step) = parent.defined.steps.last_mut() {
            step.plan.lacks_undo = false;
            step.child = Some(Arc::new(child.defined.clone()));
            if let Some(last) = child.defined.steps.last().filter(|last| last.plan.items.is_none()) {
                step.result = last.result;
                #[cfg(feature = "saga-json")]
                {
                    step.complete = last.complete;
                }
            }
        }
        parent
    }
}

impl Defined {
    pub(super) fn has_pivot(&self) -> bool {
        self.steps.iter().any(|step| step.plan.kind == Kind::Pivot)
    }

    pub(in crate::driver::sagas) fn children(&self) -> impl Iterator<Item = &Self> {
        self.steps.iter().filter_map(|step| step.child.as_deref())
    }

    /// Adds to the `error` of a plan why it has a pivot that its author may not know of.
    pub(super) fn explain_pivot(&self, mut error: ConfigError) -> ConfigError {
        if let Some(step) =
            self.steps.iter().find(|step| step.child.is_some() && step.plan.kind == Kind::Pivot)
        {
            error.problem =
                format!("{}; {:?} is a pivot, because its child has one", error.problem, step.plan.name);
        }
        error
    }

    /// The `registered` definitions, and after them their children. Several parents may share a child, and the
    /// user may have registered it too. Sagas find their functions by name and version, so all those must be clones
    /// of one definition. Otherwise one child would run the functions of another.
    pub(in crate::driver::sagas) fn with_children(registered: &[Self]) -> Result<Vec<Self>, ConfigError> {
        let mut all = registered.to_vec();
        let mut visited = 0;
        while let Some(parent) = all.get(visited).cloned() {
            for child in parent.children() {
                let Self { name, version, .. } = child;
                match all.iter().find(|other| other.name == *name && other.version == *version) {
                    Some(other) => require!(
                        other.is_clone_of(child),
                        "plans",
                        "has two different sagas {name:?} {version}, one as a child of {:?}: define the saga once and \
                         share that value, or give one another name or version",
                        parent.name
                    ),
                    None => all.push(child.clone()),
                }
            }
            visited += 1;
        }
        Ok(all)
    }

    fn is_clone_of(&self, other: &Self) -> bool {
        (self.input, self.deadline, self.steps.len()) == (other.input, other.deadline, other.steps.len())
            && self.steps.iter().zip(&other.steps).all(|(ours, theirs)| ours.is_clone_of(theirs))
    }
}

impl DefinedStep {
    /// Closures cannot be compared, and two from the same source line may have captured different values. So we
    /// compare their addresses.
    fn is_clone_of(&self, other: &Self) -> bool {
        let addresses = |step: &Self| {
            let count_items = step.count_items.as_ref().map(|count| Arc::as_ptr(count).addr());
            [
                step.forward.as_ref().map(Function::address),
                step.undo.as_ref().map(Function::address),
                count_items,
            ]
        };
        self.plan == other.plan && self.result == other.result && addresses(self) == addresses(other)
    }
}

impl Function {
    fn address(&self) -> usize {
        match self {
            Self::Blocking(function) => Arc::as_ptr(function).addr(),
            #[cfg(feature = "tokio")]
            Self::Async(function) => Arc::as_ptr(function).addr(),
        }
    }
}
