//! The daemon: creates and checks a member's directory, and runs the member. A member needs only this binary.
//!
//! Nothing async belongs here: an `async fn` is compiled in the crate that polls it, which would compile the library a second time.

fn main() -> std::process::ExitCode {
    supervisor::cli::main()
}
