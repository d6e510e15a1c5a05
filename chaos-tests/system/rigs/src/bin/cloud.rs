//! The program `cloud`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::cloud::main()
}
