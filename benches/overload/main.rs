//! Prints and plots the successes of a replicated service against its load. Time is virtual, so each machine gets the same figures.

mod cluster;
mod load;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use plotters::prelude::*;

use load::{Bottleneck, PERIOD};

/// In multiples of the capacity.
const LOADS: [f64; 5] = [0.5, 1.0, 2.0, 4.0, 10.0];
/// A slight overload takes longest to settle, because its queue grows slowly.
const LASTING_LOAD: f64 = 1.2;
const LASTING_PERIODS: u32 = 9;

/// The name of a bottleneck, and its successes in percent at each of the loads.
type Curve = (String, [f64; LOADS.len()]);

fn main() -> Result<(), Box<dyn Error>> {
    println!(
        "Successes in percent of the capacity, by the load; and for how long new writes fail after a burst.\n"
    );
    println!("| bottleneck | {} | burst |", LOADS.map(|load| load.to_string()).join(" | "));
    println!("|---|{}", "--:|".repeat(LOADS.len() + 1));
    let mut curves = Vec::new();
    for bottleneck in Bottleneck::all() {
        let percents = LOADS.map(|load| 100.0 * bottleneck.goodput(load));
        let cells = percents.map(|percent| format!("{percent:.0}")).join(" | ");
        let recovery = bottleneck.recovery().map(|time| format!("{:.1} s", time.as_secs_f64()));
        println!("| {} | {cells} | {} |", bottleneck.name, recovery.as_deref().unwrap_or("over 30 s"));
        curves.push((bottleneck.name, percents));
    }
    print_courses();
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("overload.svg");
    plot(&curves, &path)?;
    println!("\nThe plot is in {}.", path.display());
    Ok(())
}

fn print_courses() {
    println!(
        "\nSuccesses in percent of the capacity at a load of {LASTING_LOAD}, in each period up to this time.\n"
    );
    let ends: Vec<_> =
        (1..=LASTING_PERIODS).map(|period| format!("{} s", (PERIOD * period).as_secs())).collect();
    println!("| bottleneck | {} |", ends.join(" | "));
    println!("|---|{}", "--:|".repeat(ends.len()));
    for bottleneck in Bottleneck::all().into_iter().chain([Bottleneck::apply(Duration::from_millis(40))]) {
        let course = bottleneck.course(LASTING_LOAD, LASTING_PERIODS);
        let cells: Vec<_> = course.iter().map(|share| format!("{:.0}", 100.0 * share)).collect();
        println!("| {} | {} |", bottleneck.name, cells.join(" | "));
    }
}

fn plot(curves: &[Curve], path: &Path) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::new(path, (800, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .margin(20)
        .x_label_area_size(40)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..10.0, 0.0..110.0)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .x_desc("load, in multiples of the capacity")
        .y_desc("successes, in percent of the capacity")
        .draw()?;
    for (at, (name, percents)) in curves.iter().enumerate() {
        let style = Palette99::pick(at).stroke_width(2);
        chart
            .draw_series(LineSeries::new(LOADS.into_iter().zip(*percents), style))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::LowerRight)
        .background_style(WHITE)
        .draw()?;
    Ok(area.present()?)
}
