//! Entry point of `tepui-bench`.

fn main() {
    tepui_service::observability::version::set_commit(tepui_commit::commit!());
    tepui_bench::main();
}
