//! Pulls from archives and registries, and the file trees that they yield.

use super::*;
use crate::{common::eventually, registry};
use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri, header},
    response::IntoResponse,
};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use tepui_test_support::{ports::free_address, process::Process};

/// Layers that add, remove and replace all kinds of file below `/t`.
const LAYERS: &str = "RUN mkdir -p /t/gone /t/emptied /t/to-file; cd /t; \
    touch gone/a emptied/old to-dir removed $(seq -s _ 60) 'zü rich'; seq 100000 >big; ln big hard; \
    ln -s ../nowhere soft; mkfifo pipe; mknod device c 1 3; chown -h 70:3000000 big soft; \
    chmod 6750 big; mkdir -m 1777 sticky
RUN cd /t; rm -r gone emptied to-file to-dir removed; mkdir emptied to-dir; touch emptied/new to-file
RUN cd /t; mv emptied moved; chown 5 sticky";

/// Describes the tree `t` in the working directory.
const DESCRIBE: &str = "(busybox find t -type d -exec busybox stat -c '%n %f %u %g %Y' {} +; \
    busybox find t ! -type d -exec busybox stat -c '%N %f %u %g %h %s %t %T %Y' {} +; \
    busybox md5sum t/big) | LC_ALL=C busybox sort";

fn exported_tree(env: &TestEnv, image: &BuiltImage) -> String {
    let export = "docker export $id | tar -xp --numeric-owner t; docker rm $id >/dev/null";
    let script = format!("id=$(docker create {}); {export}; {DESCRIBE}", image.0);
    let tree = sh(env.work_dir.path(), &script);
    assert!(
        tree.contains("t/moved/new") && !tree.contains("gone"),
        "{tree}"
    );
    tree
}

async fn tree(env: &mut TestEnv, image: &str) -> String {
    let task = spec(env, image, &format!("cd /; {DESCRIBE}; rm -r t"));
    output(env, &task).await
}

#[tokio::test]
async fn archive_gives_the_tree_of_docker_export_unless_it_is_damaged() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, LAYERS);
    let expected = exported_tree(&env, &image);
    assert_eq!(tree(&mut env, &image.0).await, expected);
    sh(env.work_dir.path(), "sed -i 's/^99999$/00000/' image-*.tar");
    // From the store, and without the changes of the first task.
    assert_eq!(tree(&mut env, &image.0).await, expected);
    prune(&env, &[]).await;
    for (name, reason) in [
        (image.0.clone(), "its content has the digest"),
        (format!("{}:2", image.0), "no image has this tag"),
        ("other".into(), "neither other:latest.tar nor other.tar"),
    ] {
        let task = spec(&env, &name, "true");
        assert_refused(&mut env, &task, reason).await;
    }
    eventually("nothing is staged", || stored(&env, "staging") == 0).await;
    assert_eq!(stored(&env, "images"), 0);
}

#[tokio::test]
async fn private_image_is_pulled_once_and_only_for_tasks_with_credentials() {
    let mut env = with_registries().await;
    let registry = registry::start(test_image()).await;
    let with_config = |env: &TestEnv, config: &str| {
        let mut task = spec(env, &registry.image, "true");
        image_info(&mut task).docker.as_mut().unwrap().config = Some(secret(config));
        task
    };
    let config = registry.docker_config();
    for _ in 0..5 {
        env.containerizer
            .launch(with_config(&env, &config))
            .await
            .unwrap();
    }
    for _ in 0..10 {
        let event = env.next_event().await;
        assert!(
            !matches!(event, ContainerEvent::LaunchFailed { .. }),
            "{event:?}"
        );
    }
    env.restart().await;
    for task in [spec(&env, &registry.image, "true"), with_config(&env, "{}")] {
        assert_refused(&mut env, &task, registry::UNAUTHORIZED_MESSAGE).await;
    }
    // Another image cannot get the layer by claiming its digest.
    let inspect = format!(
        "docker inspect -f '{{{{index .RootFS.Layers 0}}}}' {}",
        test_image()
    );
    let digest = sh(env.work_dir.path(), &inspect);
    let layer = sh(env.work_dir.path(), "ls store/layers");
    assert!(layer.len() == 65 && !digest.ends_with(&layer), "{layer}");
    for (cached, pulls) in [(true, 1), (false, 2)] {
        let mut task = with_config(&env, &config);
        image_info(&mut task).cached = Some(cached);
        output(&mut env, &task).await;
        assert_eq!(registry.pull_count(), pulls);
    }
}

#[tokio::test]
async fn kill_ends_a_pull_from_a_silent_registry() {
    let mut env = with_registries().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let task = spec(
        &env,
        &format!("{}/a", listener.local_addr().unwrap()),
        "true",
    );
    env.containerizer.launch(task.clone()).await.unwrap();
    let _connection = listener.accept().await.unwrap();
    env.containerizer.destroy(&task.container_id).await.unwrap();
    let event = format!("{:?}", env.next_event().await);
    assert!(event.contains("Killed before"), "{event}");
}

#[tokio::test]
async fn oversized_manifest_is_refused() {
    let mut env = with_registries().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let task = spec(
        &env,
        &format!("{}/a", listener.local_addr().unwrap()),
        "true",
    );
    let routes = Router::new().fallback(async || " ".repeat(5 << 20));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    assert_refused(&mut env, &task, "exceeds 4194304 bytes").await;
}

/// Starts a registry that gives a token to the user `a:b`, and redirects its holders to `upstream`.
async fn start_token_gate(upstream: SocketAddr) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let gate = move |uri: Uri, headers: HeaderMap, form: String| async move {
        let given = headers
            .get(header::AUTHORIZATION)
            .and_then(|it| it.to_str().ok());
        let challenge = format!("Bearer realm=\"http://{address}/token\",service=\"gate\"");
        match (uri.path(), given) {
            ("/token", Some("Basic YTpi")) => r#"{"token": "pass"}"#.into_response(),
            ("/token", None) if form.contains("refresh_token=id") => {
                r#"{"access_token": "pass"}"#.into_response()
            }
            (_, Some("Bearer pass")) => {
                axum::response::Redirect::temporary(&format!("http://{upstream}{uri}"))
                    .into_response()
            }
            _ => (
                StatusCode::UNAUTHORIZED,
                [(header::WWW_AUTHENTICATE, challenge)],
            )
                .into_response(),
        }
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(gate)).await });
    address
}

/// Adds the tag `index` to the repository `oci`. Its first entry, for Windows, has no `/t`.
async fn push_index(dir: &Path, registry: SocketAddr) -> String {
    let entries = [("bare", "windows"), ("latest", "linux")].map(|(tag, os)| {
        let inspect = format!("skopeo inspect --tls-verify=false docker://{registry}/oci:{tag}");
        let image: Value = serde_json::from_str(&sh(dir, &inspect)).unwrap();
        json!({
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": image["Digest"],
            "size": sh(dir, &format!("{inspect} --raw")).len(),
            "platform": {"os": os, "architecture": image["Architecture"]},
        })
    });
    let kind = "application/vnd.oci.image.index.v1+json";
    let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": entries});
    tepui_tls::install_crypto();
    let request = reqwest::Client::new().put(format!("http://{registry}/v2/oci/manifests/index"));
    let response = request
        .header(header::CONTENT_TYPE, kind)
        .json(&index)
        .send()
        .await
        .unwrap();
    response.headers()["docker-content-digest"]
        .to_str()
        .unwrap()
        .to_owned()
}

#[tokio::test]
#[ignore = "run by `make test-provisioner`, which installs docker-registry and skopeo"]
async fn real_registry_gives_the_tree_of_docker_export_in_every_format() {
    let mut env = with_registries().await;
    let (image, bare) = (BuiltImage::new(&env, LAYERS), BuiltImage::new(&env, ""));
    let (dir, address) = (env.work_dir.path().to_owned(), free_address().unwrap());
    let storage = json!({"filesystem": {"rootdirectory": dir.join("registry")}});
    let config = json!({"version": "0.1", "storage": storage, "http": {"addr": address}});
    fs::write(dir.join("registry.yml"), config.to_string()).unwrap();
    let mut command = Command::new("docker-registry");
    command.arg("serve").arg(dir.join("registry.yml"));
    let _registry = Process::spawn(&mut command, dir.join("registry.log")).unwrap();
    eventually("the registry listens", || {
        TcpStream::connect(address).is_ok()
    })
    .await;
    for (from, options, to) in [
        (&image, "--dest-compress-format zstd", "zstd"),
        (&image, "--dest-compress-format gzip", "oci"),
        (&bare, "", "oci:bare"),
    ] {
        // Through a directory, because a registry would offer its layers in another compression.
        let convert = format!(
            "skopeo copy {options} docker-archive:{}.tar oci:{to}",
            from.0
        );
        let push = "skopeo copy --preserve-digests --dest-tls-verify=false";
        sh(
            &dir,
            &format!("{convert}; {push} oci:{to} docker://{address}/{to}"),
        );
    }
    sh(&dir, "grep -rq 'tar+zstd' registry");
    let tag = format!("{address}/docker");
    sh(
        &dir,
        &format!(
            "docker tag {} {tag}; docker push {tag}; docker rmi {tag}",
            image.0
        ),
    );
    let by_digest = format!("oci@{}", push_index(&dir, address).await);
    let expected = exported_tree(&env, &image);
    for name in ["docker", "oci", "zstd", "oci:index", &by_digest] {
        assert_eq!(
            tree(&mut env, &format!("{address}/{name}")).await,
            expected,
            "{name}"
        );
        prune(&env, &[]).await;
        assert_eq!(stored(&env, "layers"), 0);
    }

    // The registry and the first mirror are down, and the second mirror wants a token.
    let (gate, down) = (start_token_gate(address).await, free_address().unwrap());
    let images = env.config.images.as_mut().unwrap();
    images.source = Some(format!("http://{down}").parse().unwrap());
    images.mirrors = [down, gate]
        .map(|it| format!("http://{it}").parse().unwrap())
        .into();
    images.registry_config =
        Some(json!({"auths": {gate.to_string(): {"auth": "YTpi"}}}).to_string());
    env.restart().await;
    assert_eq!(tree(&mut env, "oci").await, expected);

    let mut task = spec(&env, "oci", "true");
    let config = json!({"auths": {gate.to_string(): {"identitytoken": "id"}}});
    image_info(&mut task).docker.as_mut().unwrap().config = Some(secret(&config.to_string()));
    output(&mut env, &task).await;

    // The time in a gzip header changes the digest of the blob, and not that of the layer.
    prune(&env, &[]).await;
    let damage = "printf x | dd of=$blob bs=1 seek=4 conv=notrunc";
    sh(
        &dir,
        &format!("for blob in $(find registry -size +100k); do {damage}; done"),
    );
    let task = spec(&env, "oci", "true");
    assert_refused(&mut env, &task, "does not match its digest").await;
}
