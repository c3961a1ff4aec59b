//! The peak memory of a `PlanCheck` with its default settings, for a saga of five steps of which three run in parallel.

use quorate::saga::workflow::{PlanStep, Work};
use quorate::saga::{Kind, StepId, Version};
use quorate_models::saga::PlanCheck;

fn main() {
    let step = |name, after: &[_]| {
        PlanStep::new(name, Kind::Compensatable, Work::Call, after.iter().copied().map(StepId).collect())
    };
    let steps =
        vec![step("first", &[]), step("a", &[0]), step("b", &[0]), step("c", &[0]), step("last", &[3])];
    PlanCheck::new(("order", Version(1), None, steps)).assert_holds();

    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!("peak resident memory: {}", peak.map_or("known only on Linux", str::trim));
}
