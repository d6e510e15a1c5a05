//! The program `cluster`.

fn main() -> std::process::ExitCode {
    demo::cli::cluster::main()
}
