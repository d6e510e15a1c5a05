//! The program `demo`.

fn main() -> std::process::ExitCode {
    demo::cli::demo::main()
}
