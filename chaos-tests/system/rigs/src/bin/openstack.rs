//! The program `openstack`.

fn main() -> std::process::ExitCode {
    chaos_tests::cli::openstack::main()
}
