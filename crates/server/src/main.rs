//! The entry point of `duolog`. The code is a library, because cargo starts a library before its dependencies have finished.

fn main() -> std::process::ExitCode {
    duolog::main()
}
