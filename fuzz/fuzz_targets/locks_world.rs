#![no_main]
quorate_check::fuzz_target!(quorate_models::coordination::locks::fuzz::world);
