//! Bugs that a test can switch on in the code under test, to show that the simulator finds them.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Planted {
    SealsUnchecked,
    OneAccuserIsEnough,
    NoRefutation,
    OwnPastIgnored,
    ContactVoidsVerdicts,
    VerdictsLapseAtOnce,
}

thread_local! {
    pub(crate) static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) };
}

impl Planted {
    pub(crate) fn is_on(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
