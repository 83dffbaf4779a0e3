//! Tests that run beside fewer others. Tests start in the order of their names, and this one sorts last: each change between
//! kinds of tests leaves the machine idle until the last one of the kind before has ended.

mod alone;
mod quiet;
