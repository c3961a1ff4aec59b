//! Fuzzing generates the choices of a first start and of every later step.

use std::fs;

use quorate::durable::{DurableState, Image, Recover};
use quorate_check::fuzz::{self, subject::AnyMachine};
use quorate_check::prelude::*;
use quorate_check::trace::Replayer;
use quorate_check::world::Rules;

use super::sketch::{CLAIM, STARTS, Sketch, requests};
use super::{bytes, failure};

#[test]
fn an_input_builds_only_the_start_that_it_picks() {
    // The empty input makes no machine act, which triggers the search for a vacuous world.
    for input in [bytes(0), Vec::new()] {
        STARTS.set(0);
        fuzz::world(&Rules::new(Sketch::Picks { rare: 5 }, requests(2)), &input).unwrap();
        assert!(STARTS.get() < 25, "{} steps, where one start takes 5", STARTS.get());
    }
}

#[test]
fn the_rarest_start_is_picked_and_its_trace_replays() {
    let rules = Rules::new(Sketch::Picks { rare: 4 }, requests(2));
    // Each of the 3,125 combinations has two numbers in a row.
    let error = (6240..6250_u16).find_map(|number| fuzz::world(&rules, &number.to_le_bytes()).err()).unwrap();
    let [file, drawing] = ["its trace file: ", "its drawing: "]
        .map(|label| error.lines().find_map(|line| line.strip_prefix(label)).expect(&error));
    let replayed = rules.replay_file(&fs::read_to_string(file).unwrap()).unwrap();
    assert_eq!(replayed.violations[0].property, CLAIM);
    fs::remove_file(file).unwrap();
    fs::remove_file(drawing).unwrap();
}

/// Makes `CHOICES` choices at its start if `AT_START`, or else for a request. Panics unless the last one is 0.
#[derive(Debug)]
pub(super) struct Gambler<const CHOICES: usize, const AT_START: bool>;

impl<const CHOICES: usize, const AT_START: bool> Machine for Gambler<CHOICES, AT_START> {
    type Config = ();
    type Message = Never;
    type Timer = ();
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if input == if AT_START { Input::Start } else { Input::Request(()) } {
            let choices: Vec<_> = (0..CHOICES).map(|_| cx.choose(2)).collect();
            assert_eq!(choices.last(), Some(&0));
        }
    }
}

impl<const CHOICES: usize, const AT_START: bool> Recover for Gambler<CHOICES, AT_START> {
    fn recover((): (), _: &(impl DurableState<Never, Never> + ?Sized), _: u64) -> Result<Self, RecoverError> {
        Ok(Self)
    }

    fn check_durable_state(&self, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

#[test]
fn the_first_choice_varies_as_often_as_the_third() {
    fn failures<const CHOICES: usize>() -> usize {
        let run =
            |seed| fuzz::assert_ok(fuzz::steps::<AnyMachine<Gambler<CHOICES, false>>>(&bytes(seed)[..60]));
        (0..200).filter(|seed| failure(|| run(*seed)).is_some()).count()
    }
    let (first, third) = (failures::<1>(), failures::<3>());
    assert!(first * 3 > third * 2, "{first} and {third} of 200 inputs");
}

#[test]
fn every_choice_of_a_step_is_generated() {
    let targets: [fn(&[u8]); 4] = [
        |bytes| fuzz::assert_ok(fuzz::steps::<AnyMachine<Gambler<3, false>>>(bytes)),
        |bytes| fuzz::assert_ok(fuzz::steps::<AnyMachine<Gambler<20, false>>>(bytes)),
        |bytes| fuzz::assert_ok(fuzz::steps::<AnyMachine<Gambler<1, true>>>(bytes)),
        |bytes| fuzz::assert_ok(fuzz::inputs::<AnyMachine<Gambler<20, false>>>(bytes)),
    ];
    for (number, target) in targets.into_iter().enumerate() {
        let text = (0..20).find_map(|seed| failure(|| target(&bytes(seed))));
        assert!(text.is_some_and(|text| text.ends_with("choose(2) returns 1")), "target {number}");
    }
}
