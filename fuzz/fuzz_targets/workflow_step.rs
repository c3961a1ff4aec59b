#![no_main]
quorate_check::fuzz_target!(quorate_check::fuzz::steps::<quorate_models::saga::workflow::fuzz::OneEngine>);
