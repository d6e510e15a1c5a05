//! Makes a broken invariant panic in every build but a release (`src/util/invariant.rs`). `debug_assertions` would not do: the
//! workspace turns them off, because those of the standard library are slow.

#![allow(clippy::print_stdout, reason = "that is how a build script talks to cargo")]

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(invariants_panic)");

    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=invariants_panic");
    }
}
