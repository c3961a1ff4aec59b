#[cfg(feature = "std")]
mod driver;
mod planner;
