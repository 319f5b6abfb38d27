//! The `tepui-master` binary.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    tepui_service::observability::system::disable_transparent_huge_pages();
    tepui_master::run().await
}
