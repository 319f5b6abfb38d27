//! The binary `tepui-master`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    tepui_server::system::do_without_large_pages();
    tepui_master::run().await
}
