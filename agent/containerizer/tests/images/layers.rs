//! Layers in forms that other builders than Docker write.

use super::{
    scripted::{ScriptedRegistry, layer},
    *,
};
use std::os::unix::fs::MetadataExt;

async fn run(env: &mut TestEnv, image: &str, command: &str) -> String {
    let task = spec(env, image, &format!("cd /; {command}"));
    output(env, &task).await
}

/// Returns the path of a file in the only stored layer that has it.
fn stored_file(env: &TestEnv, name: &str) -> String {
    let dir = env.work_dir.path();
    let path = sh(dir, &format!("ls -d $PWD/store/layers/*/{name}"));
    path.trim().to_owned()
}

#[tokio::test]
async fn layer_may_end_with_its_last_file() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let whole = layer("printf whole >note", "note");
    let image = registry.publish("1", &[whole[..512 + 5].to_vec()]);
    assert_eq!(run(&mut env, &image, "busybox cat note").await, "whole");
    let task = spec(
        &env,
        &registry.publish("2", &[whole[..512 + 4].to_vec()]),
        "",
    );
    assert_refused(&mut env, &task, "/note: unexpected end of file").await;
}

#[tokio::test]
async fn sparse_files_keep_their_content_and_holes_in_every_format() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    // Enough extents for a map of several blocks, and a hole at the end.
    let script = "for n in $(seq 60); do truncate -s +64K sparse; echo $n >>sparse; done; \
        truncate -s +1M sparse; echo next >next";
    let sums = "busybox md5sum sparse next";
    let expected = sh(env.work_dir.path(), &format!("{script}; {sums}"));
    for format in [
        "gnu",
        "posix --sparse-version 0.0",
        "posix --sparse-version 0.1",
        "posix --sparse-version 1.0",
    ] {
        let archive = layer(script, &format!("--sparse --format {format} sparse next"));
        assert!(archive.len() < 1 << 20, "{format}: tar stored the holes");
        let image = registry.publish("1", &[archive]);
        assert_eq!(run(&mut env, &image, sums).await, expected, "{format}");
        let blocks = fs::metadata(stored_file(&env, "sparse")).unwrap().blocks();
        assert!(blocks * 512 < 1 << 20, "{format}: {blocks} blocks");
        prune(&env, &[]).await;
    }
}

#[tokio::test]
async fn attribute_may_contain_newlines_and_what_looks_like_records() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let value = b"two\n14 path=other\n\nlines";
    let mut archive = tar::Builder::new(Vec::new());
    let records = [
        ("SCHILY.xattr.user.comment", &value[..]),
        ("path", b"note"),
        ("size", b"4"),
        ("uid", b"3000000"),
    ];
    archive.append_pax_extensions(records).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o644);
    header.set_size(0);
    archive.append_data(&mut header, "x", &b"text"[..]).unwrap();
    let image = registry.publish("1", &[archive.into_inner().unwrap()]);
    let described = run(&mut env, &image, "busybox stat -c '%u %s' note").await;
    assert_eq!(described, "3000000 4\n");
    let mut buffer = [0; 64];
    let length = rustix::fs::getxattr(stored_file(&env, "note"), "user.comment", &mut buffer);
    assert_eq!(&buffer[..length.unwrap()], value);
}

#[tokio::test]
async fn directories_without_entries_keep_the_attributes_of_each_images_lower_layers() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let dirs = "tmp home home/app late emptied emptied/sub gone";
    let lower = |owner: u32| {
        let script = format!(
            "mkdir {dirs}; touch emptied/old; chown -R {owner} .; chmod -R 700 .; chmod 1777 tmp"
        );
        layer(&script, "tmp home late emptied gone")
    };
    let removal = layer("touch .wh.gone", ".wh.gone");
    let files = "tmp/a home/app/a late/a emptied/.wh..wh..opq emptied/sub/a gone/a";
    let script = format!("mkdir {dirs}; touch {files}; chmod 751 home late");
    let upper = layer(&script, &format!("--no-recursion home {files} late"));
    let describe = format!("busybox stat -c '%n %u %a' {dirs}; echo emptied/* tmp/*");
    for owner in [70, 71] {
        let layers = [lower(owner), removal.clone(), upper.clone()];
        let image = registry.publish(&owner.to_string(), &layers);
        let expected = format!(
            "tmp {owner} 1777\nhome 0 751\nhome/app {owner} 700\nlate 0 751\n\
             emptied {owner} 700\nemptied/sub 0 755\ngone 0 755\nemptied/sub tmp/a\n"
        );
        assert_eq!(run(&mut env, &image, &describe).await, expected);
        env.restart().await;
        assert_eq!(run(&mut env, &image, &describe).await, expected);
    }
    prune(&env, &[]).await;
    assert_eq!(stored(&env, "layers"), 0);
}
