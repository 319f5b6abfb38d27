//! Entry point of `tepui`: the command-line client, and every server.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tepui_service::observability::version::set_commit(tepui_commit::commit!());
    tepui_cli::main()
}
