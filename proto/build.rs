//! Compiles every `.proto` file under `proto/` into Rust code and a descriptor set, without
//! `protoc`.

use prost::Message;
use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// The servers' protocols as of release 0.2.0, for the programs that name their types. The servers use
/// those of `lib/protocol`.
const FROZEN_PACKAGES: [&str; 3] = [".tepui.agent.v1", ".tepui.log.v1", ".tepui.raft.v1"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build.rs");
    let mut files = Vec::new();
    collect_proto_files(Path::new("proto"), &mut files)?;
    files.sort();

    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).include_imports(true);
    for file in &files {
        compiler.open_file(file)?;
    }
    // The encoded descriptor set keeps fields that the decoded struct would drop.
    let encoded = compiler.encode_file_descriptor_set();
    let set = prost_types::FileDescriptorSet::decode(encoded.as_slice())?;
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out_dir.join("descriptors.bin"), &encoded)?;

    let mut config = prost_build::Config::new();
    config
        .bytes(["."])
        .btree_map(["."])
        // These are rarely set but would be five sixths of the size of a `Resource`, and every task
        // and agent has several resources.
        .boxed(".mesos.v1.Resource.disk")
        .boxed(".mesos.v1.Resource.reservation")
        // Each launch is followed by three other operations, which would each take its 700 bytes if
        // unboxed.
        .boxed(".tepui.log.v1.Operation.kind.put_agent")
        .boxed(".tepui.log.v1.Operation.kind.add_command")
        .boxed(".tepui.log.v1.Operation.kind.put_framework")
        .boxed(".tepui.log.v1.Operation.kind.launch_task")
        .boxed(".tepui.log.v1.Operation.kind.update_task")
        .boxed(".tepui.log.v1.Operation.kind.kill_task")
        .boxed(".tepui.log.v1.Operation.kind.put_operation")
        .boxed(".tepui.log.v1.Operation.kind.put_variable")
        // Four times the size of a status update, which is sent several times per task.
        .boxed(".tepui.agent.v1.AgentMessage.kind.register")
        .enable_type_names()
        .include_file("packages.rs");
    for package in FROZEN_PACKAGES {
        let note = r#"#[deprecated(note = "the servers' own protocols are private")]"#;
        config.type_attribute(package, note);
    }
    tonic_prost_build::configure()
        // A method named `Connect` would collide with the generated constructor.
        .build_transport(false)
        .codec_path("crate::codec::SmallBuffers")
        .compile_fds_with_config(set, config)?;
    Ok(())
}

fn collect_proto_files(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_proto_files(&path, files)?;
        } else if path.extension().is_some_and(|it| it == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
