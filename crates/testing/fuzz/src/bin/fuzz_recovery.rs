//! libFuzzer on the recovery of a corrupt commit log; see [`duolog_fuzz::recovery`].
#![no_main]

libfuzzer_sys::fuzz_target!(init: duolog_fuzz::seeds::write(duolog_fuzz::recovery::seeds()), |input: &[u8]| {
    duolog_fuzz::recovery::run(input);
});
