//! Compiles the servers' `.proto` files. The Mesos messages that they embed stay those of `tepui-proto`.

use prost::Message;
use std::{env, fs, path::PathBuf};

const FILES: [&str; 6] = [
    "tepui/agent/v1/agent_link.proto",
    "tepui/agent/v1/checkpoint.proto",
    "tepui/log/v1/directory.proto",
    "tepui/log/v1/log.proto",
    "tepui/raft/v1/peer.proto",
    "tepui/volume/v1/volume.proto",
];
/// The first directory hides the frozen copies in the second.
const INCLUDES: [&str; 2] = ["proto", "../../proto/proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for path in INCLUDES.into_iter().chain(["build.rs"]) {
        println!("cargo:rerun-if-changed={path}");
    }
    let mut compiler = protox::Compiler::new(INCLUDES)?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(FILES)?;
    let set = compiler.file_descriptor_set();
    let mut without_comments: prost_types::FileDescriptorSet = set.clone();
    for file in &mut without_comments.file {
        file.source_code_info = None;
    }
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(
        out_dir.join("descriptors.bin"),
        without_comments.encode_to_vec(),
    )?;

    let mut config = prost_build::Config::new();
    config
        .bytes(["."])
        .btree_map(["."])
        .extern_path(".mesos", "::tepui_proto::mesos")
        .extern_path(".tepui.task", "::tepui_proto::tepui::task")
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
        .boxed(".tepui.log.v1.Operation.kind.report_volume_event")
        .boxed(".tepui.log.v1.DirectoryRecord.kind.provider")
        .boxed(".tepui.log.v1.DirectoryRecord.kind.host_settings")
        .boxed(".tepui.agent.v1.AgentMessage.kind.volume_event")
        .enable_type_names()
        .include_file("packages.rs");
    for name in [
        "VolumeInfo",
        "VolumeReport",
        "MeasuredVolume",
        "ReleasedVolume",
    ] {
        let derive = "#[derive(serde::Serialize, serde::Deserialize)]";
        config.type_attribute(format!(".tepui.volume.v1.{name}"), derive);
    }
    tonic_prost_build::configure()
        // A method named `Connect` would collide with the generated constructor.
        .build_transport(false)
        .codec_path("tepui_proto::codec::SmallBuffers")
        .compile_fds_with_config(set, config)?;
    Ok(())
}
