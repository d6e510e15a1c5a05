//! The program `rack`.

fn main() -> anyhow::Result<()> {
    demo::cli::rack::main()
}
