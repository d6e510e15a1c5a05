//! The program `field`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::field::main()
}
