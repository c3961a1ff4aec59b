#![no_main]
quorate_check::fuzz_target!(quorate_check::fuzz::data::<quorate_models::replicated::fuzz::OneReplica>);
