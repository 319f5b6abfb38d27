//! The stand-alone `tepui-marathon` binary. Packages link this name to `tepui` instead.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tepui_service::observability::version::set_commit(tepui_commit::commit!());
    let arguments = std::env::args_os().skip(1);
    tepui_marathon::main(
        arguments
            .map(|it| it.to_string_lossy().into_owned())
            .collect(),
    )
}
