#![no_main]
quorate_check::fuzz_target!(quorate_models::commit_on_raft::fuzz::questions);
