//! Checks that RocksDB can be linked, so that a missing library fails the build early with a clear
//! message instead of a linker error after minutes of compiling.

use std::{env, fs, path::PathBuf};

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=LIBRARY_PATH");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let source = out_dir.join("try.c");
    fs::write(&source, "int main(void) { return 0; }\n").expect("OUT_DIR is writable");
    let compiler = cc::Build::new().cargo_warnings(false).get_compiler();
    let mut command = compiler.to_command();
    command.arg(&source).arg("-o").arg(out_dir.join("try"));
    let linked = command.arg("-lrocksdb").output();
    if !linked.is_ok_and(|it| it.status.success()) {
        println!(
            "cargo:error=cannot link a test program with `cc -lrocksdb`: RocksDB or the compiler \
             is missing; `make setup` installs both (Debian: apt-get install gcc libc6-dev \
             librocksdb-dev)"
        );
    }
}
