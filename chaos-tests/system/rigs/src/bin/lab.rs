//! The program `lab`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::lab::main()
}
