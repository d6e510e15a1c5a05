//! The program `rack`.

fn main() -> anyhow::Result<()> {
    chaos_tests::cli::rack::main()
}
