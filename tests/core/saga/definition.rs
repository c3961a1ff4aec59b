//! Which definitions of a saga are valid.

use std::sync::Arc;

use quorate::durable::{Recover, RecoverError};
use quorate::id::ClusterId;
use quorate::saga::{
    Config, Definition, DefinitionError, Kind, MAX_STEPS, Member, OnUnknownOutcome, Orchestrator, Step,
    StepGraph, StepSet, Version,
};

use crate::bench::{Bench, DEFINITION, Disk, ME, VERSION, diamond, s, step};

fn defined(steps: &[(Kind, &[u8])]) -> Result<Definition, DefinitionError> {
    let mut outline = StepGraph::new();
    for (kind, after) in steps {
        outline.add_step(step(1, *kind, after, OnUnknownOutcome::Retry));
    }
    Definition::new(DEFINITION, VERSION, outline)
}

use Kind::{Compensatable, Pivot, Retriable};

#[test]
fn a_definition_is_a_graph_without_cycles_of_a_bounded_size() {
    assert_eq!(defined(&[]), Err(DefinitionError::Empty));
    assert_eq!(defined(&[(Compensatable, &[0])]), Err(DefinitionError::Cycle(s(0))));
    let circle: &[(Kind, &[u8])] = &[(Compensatable, &[]), (Compensatable, &[0, 2]), (Compensatable, &[1])];
    assert_eq!(defined(circle), Err(DefinitionError::Cycle(s(1))));
    let nowhere = DefinitionError::UnknownDependency { step: s(1), on: s(9) };
    assert_eq!(defined(&[(Compensatable, &[]), (Compensatable, &[0, 9])]), Err(nowhere));
    let most = vec![(Compensatable, &[][..]); MAX_STEPS];
    assert!(defined(&most).is_ok_and(|plan| plan.all_steps().len() == 64));
    for more in [65, 256, 300] {
        assert_eq!(defined(&vec![(Compensatable, &[][..]); more]), Err(DefinitionError::TooManySteps));
    }
}

#[test]
fn dependencies_may_point_either_way_in_the_list() {
    let plan = defined(&[(Pivot, &[2]), (Retriable, &[0]), (Compensatable, &[])]).expect("valid");
    assert_eq!(
        (plan.pivot(), plan.dependencies(s(0)), plan.dependents(s(0))),
        (Some(s(0)), StepSet::of(s(2)), StepSet::of(s(1)))
    );
}

#[test]
fn there_is_one_pivot_with_every_step_on_its_side_of_it() {
    assert_eq!(defined(&[(Pivot, &[]), (Pivot, &[0])]), Err(DefinitionError::TwoPivots(s(0), s(1))));
    let beside: &[(Kind, &[u8])] = &[(Compensatable, &[]), (Pivot, &[0]), (Compensatable, &[0])];
    assert_eq!(defined(beside), Err(DefinitionError::NotBeforePivot(s(2))));
    let early: &[(Kind, &[u8])] = &[(Compensatable, &[]), (Retriable, &[0]), (Pivot, &[0])];
    assert_eq!(defined(early), Err(DefinitionError::NotAfterPivot(s(1))));
    assert_eq!(defined(&[(Retriable, &[])]), Err(DefinitionError::NotAfterPivot(s(0))));
}

#[test]
fn a_step_must_have_an_attempt_each_way() {
    for zero in
        [|step: &mut Step| step.policy.max_attempts = 0, |step: &mut Step| step.policy.max_undo_attempts = 0]
    {
        let mut outline = StepGraph::new();
        let mut one = step(1, Compensatable, &[], OnUnknownOutcome::Retry);
        zero(&mut one);
        outline.add_step(one);
        let refused = Definition::new(DEFINITION, VERSION, outline);
        assert_eq!(refused, Err(DefinitionError::NoAttempts(s(0))));
    }
}

#[test]
fn a_subsaga_is_expanded_into_the_steps_of_its_saga() {
    let mut pair = StepGraph::new();
    pair.add_step(step(2, Compensatable, &[], OnUnknownOutcome::Retry));
    pair.add_step(step(3, Compensatable, &[0], OnUnknownOutcome::Retry));
    let mut outline = StepGraph::new();
    let first = outline.add_step(step(1, Compensatable, &[], OnUnknownOutcome::Retry));
    let left = outline.add_subsaga(&pair, &[first]);
    let right = outline.add_subsaga(&pair, &[first]);
    assert_eq!((&left[..], &right[..]), (&[s(2)][..], &[s(4)][..]), "the last steps of each subsaga");
    assert_eq!(outline.add_subsaga(&StepGraph::new(), &left), left, "an empty subsaga keeps the last steps");
    let last: Vec<u8> = left.iter().chain(&right).map(|step| step.0).collect();
    outline.add_step(step(4, Pivot, &last, OnUnknownOutcome::Retry));
    let plan = Definition::new(DEFINITION, VERSION, outline).expect("valid");
    let after: Vec<_> = plan
        .all_steps()
        .iter()
        .map(|step| plan.dependencies(step).iter().map(|on| on.0).collect::<Vec<_>>())
        .collect();
    let expected: [&[u8]; 6] = [&[], &[0], &[1], &[0], &[3], &[2, 4]];
    assert_eq!(after, expected);

    let mut bench = Bench::new(plan.clone());
    bench.set_fates(5, quorate::saga::Action::Do, &[crate::bench::Fate::Refused]);
    bench.begin();
    bench.run();
    bench.assert_guarantees(&plan, bench.end().expect("ended"));
}

#[test]
fn a_shape_depends_on_tasks_kinds_and_dependencies_only() {
    let shape = |plan: &Definition| plan.fingerprint();
    let plan = diamond(OnUnknownOutcome::Retry);
    assert_eq!(shape(&plan), shape(&diamond(OnUnknownOutcome::Probe)));
    let built = |task: u64, kind: Kind, after: &[u8]| {
        let mut outline = StepGraph::new();
        outline.add_step(step(1, Compensatable, &[], OnUnknownOutcome::Retry));
        outline.add_step(step(task, kind, after, OnUnknownOutcome::Retry));
        shape(&Definition::new(DEFINITION, VERSION, outline).expect("valid"))
    };
    let shapes = [
        built(2, Compensatable, &[0]),
        built(3, Compensatable, &[0]),
        built(2, Compensatable, &[]),
        built(2, Pivot, &[0]),
    ];
    for (at, one) in shapes.iter().enumerate() {
        assert!(!shapes[..at].contains(one));
    }
}

#[test]
fn an_invalid_configuration_is_refused() {
    type Change = fn(&mut Config);
    let config = |change: Change| {
        let mut config = Config::new(ClusterId(7), [diamond(OnUnknownOutcome::Retry)]);
        change(&mut config);
        config
    };
    let cases: [(Change, &str); 3] = [
        (
            |config| config.definitions.push(diamond(OnUnknownOutcome::Probe)),
            "definitions must be ascending by id and version, without duplicates",
        ),
        (|config| config.max_sagas = 0, "max_sagas is 0, but must be at least 1"),
        (|config| config.set_max_log_entries(2047), "max_log_entries must be at least 2048, twice max_sagas"),
    ];
    for (change, error) in cases {
        assert_eq!(config(change).validate().unwrap_err().to_string(), error);
        let refused = Orchestrator::<u32>::recover(
            Member { me: ME, config: Arc::new(config(change)) },
            &Disk::default(),
            0,
        );
        assert!(matches!(refused, Err(RecoverError::Config(_))));
    }
    let mut outline = StepGraph::new();
    outline.add_step(step(1, Compensatable, &[], OnUnknownOutcome::Retry));
    let second = Definition::new(DEFINITION, Version(2), outline).expect("valid");
    let both = Config::new(ClusterId(7), [second, diamond(OnUnknownOutcome::Retry)]);
    assert_eq!(both.validate(), Ok(()), "versions of one definition can coexist");
}

#[test]
fn the_limit_of_the_log_grows_with_the_limit_of_sagas() {
    let definitions = [diamond(OnUnknownOutcome::Retry)];
    let mut orchestrator = Config::new(ClusterId(7), definitions.clone());
    orchestrator.max_sagas = 1 << 20;
    assert_eq!(orchestrator.validate(), Ok(()));

    let nodes = definitions[0].steps().iter().map(|step| step.service).chain([ME]);
    let nodes = std::collections::BTreeSet::from_iter(nodes);
    let mut participant = quorate::saga::choreography::Config::new(ClusterId(7), nodes, definitions);
    participant.max_sagas = 1 << 20;
    assert_eq!(participant.validate(ME), Ok(()));

    let mut service = quorate::saga::service::Config::new(ClusterId(7));
    service.max_keys = 1 << 20;
    assert_eq!(service.validate(), Ok(()));
}

#[cfg(feature = "serde")]
#[test]
fn a_file_may_name_or_omit_a_private_field() {
    let config = Config::new(ClusterId(7), [diamond(OnUnknownOutcome::Retry)]);
    let mut file = serde_json::to_value(&config).unwrap();
    file["max_log_entries"] = 4096.into();
    assert_eq!(serde_json::from_value::<Config>(file.clone()).unwrap().max_log_entries(), 4096);
    file.as_object_mut().unwrap().remove("max_log_entries");
    assert_eq!(serde_json::from_value::<Config>(file).unwrap(), config);
}
