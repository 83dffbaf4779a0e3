//! Passes the profile's optimization level on to the crate: no `cfg` has it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=ATOLL_OPT_LEVEL={}", std::env::var("OPT_LEVEL").unwrap_or_default());
}
