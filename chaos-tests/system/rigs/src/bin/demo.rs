//! The program `demo`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::demo::main()
}
