//! libFuzzer on frames of RocketMQ's remoting protocol; see [`duolog_fuzz::remoting`].
#![no_main]

libfuzzer_sys::fuzz_target!(init: duolog_fuzz::seeds::write(duolog_fuzz::remoting::seeds()), |input: &[u8]| {
    duolog_fuzz::remoting::run(input);
});
