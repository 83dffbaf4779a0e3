//! Gives the parser that `ATOLL_FUZZ_TARGET` names what its peers might send. `tests/fuzz/run` starts it.
#![no_main]

use atoll_model::AppProtocol;
use atoll_protocols::database::{Observer, Sender};
use atoll_protocols::xds::{Catalog, Session};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;
use std::time::Instant;

static DATABASE: LazyLock<Option<AppProtocol>> =
    LazyLock::new(|| AppProtocol::from_name(&std::env::var("ATOLL_FUZZ_TARGET").ok()?));

fuzz_target!(|input: &[u8]| match *DATABASE {
    Some(protocol) => assert_eq!(commands(protocol, input, 1), commands(protocol, input, usize::MAX)),
    None => {
        let mut session = Session::default();
        if input.chunks(7).all(|piece| session.receive(piece).is_ok()) {
            session.responses(&Catalog::default());
            assert!(session.responses(&Catalog::default()).is_empty());
        }
    }
});

/// The commands that are counted if the bytes arrive in pieces of `size`. Client and server take turns at each 0xfe.
fn commands(protocol: AppProtocol, input: &[u8], size: usize) -> Vec<&'static str> {
    let (mut observer, mut seen, now) = (Observer::new(protocol), Vec::new(), Instant::now());
    if protocol == AppProtocol::Postgres && input.first() != Some(&0) {
        observer.observe(Sender::Client, &[0, 0, 0, 8, 0, 3, 0, 0], now, &mut |_| {});
    }
    for (sender, turn) in
        [Sender::Client, Sender::Server].into_iter().cycle().zip(input.split(|byte| *byte == 0xfe))
    {
        for piece in turn.chunks(size) {
            observer.observe(sender, piece, now, &mut |done| {
                seen.extend(std::iter::repeat_n(done.command, done.count as usize))
            });
        }
    }
    seen
}
