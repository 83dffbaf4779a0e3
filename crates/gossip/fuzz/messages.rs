//! What a member with stolen keys can send.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| atoll_gossip::fuzzing::feed(input));
