//! The program `cluster`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::cluster::main()
}
