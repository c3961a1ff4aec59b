#![no_main]
quorate_check::fuzz_target!(quorate_models::replicated::fuzz::clients);
