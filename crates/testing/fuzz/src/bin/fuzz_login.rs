//! libFuzzer on what precedes authentication; see [`duolog_fuzz::login`].
#![no_main]

libfuzzer_sys::fuzz_target!(init: duolog_fuzz::seeds::write(duolog_fuzz::login::seeds()), |input: &[u8]| {
    duolog_fuzz::login::run(input);
});
