//! Keeps the futures of requests cheap.
//!
//! A request's future has some kilobytes, and hundreds wait at a time, so they don't fit into the processor's cache. Three
//! habits keep what a request touches small:
//!
//! - [`boxed`] in place of `Box::pin`.
//! - A branch that few requests take is boxed: a future is as large as its largest branch.
//! - A function that takes a request by value returns an `async move` block. An `async fn` would have room for it twice.
//!   If it does more before that, it is always inlined: otherwise its caller copies the whole future.

use std::pin::Pin;

/// Makes a future on the heap. `Box::pin` makes it on the stack and copies all of it, although only its arguments are
/// set.
#[inline(always)]
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
