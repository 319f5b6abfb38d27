//! Pulls from registries that fail, move, redirect or have certificates of their own.

use super::{
    scripted::{Reply, Request, ScriptedRegistry, digest, docker_config, layer},
    *,
};
use oci_spec::image::Arch;
use serde_json::{Value, json};
use std::time::Duration;

/// A layer whose file `/note` has the text, after a file of 300 KB.
fn note(text: &str) -> Vec<u8> {
    layer(&format!("seq 50000 >big; printf {text} >note"), "big note")
}

/// Returns the note of an image, for which the registry is asked.
async fn pull_note(env: &mut TestEnv, image: &str) -> String {
    let mut task = spec(env, image, "busybox cat /note");
    image_info(&mut task).cached = Some(false);
    output(env, &task).await
}

async fn assert_pull_fails(env: &mut TestEnv, image: &str, reason: &str) {
    let mut task = spec(env, image, "true");
    image_info(&mut task).cached = Some(false);
    assert_refused(env, &task, reason).await;
}

async fn with_images(configure: impl FnOnce(&mut ImageConfig)) -> TestEnv {
    TestEnv::with_config(|config| {
        let mut images = ImageConfig::new(config.runtime_dir.with_file_name("store"));
        configure(&mut images);
        config.images = Some(images);
    })
    .await
}

fn authorizations(requests: &[Request]) -> Vec<&str> {
    let sent = requests.iter();
    let mut sent: Vec<&str> = sent
        .filter_map(|sent| sent.header("authorization"))
        .collect();
    sent.sort_unstable();
    sent.dedup();
    sent
}

#[tokio::test]
async fn interrupted_layer_is_resumed_whether_or_not_the_registry_knows_ranges() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    for text in ["ranges", "whole"] {
        let (image, blob) = (registry.publish(text, &[note(text)]), digest(&note(text)));
        let (mut attempts, disturbed) = (0, blob.clone());
        registry.script(move |request, content| {
            if !request.path.ends_with(&disturbed) {
                return content.serve(request);
            }
            attempts += 1;
            match attempts {
                1 => content.serve(request).cut_at(100_000),
                2 => Reply::new(503, ""),
                _ if text == "whole" => content.serve_whole(request),
                _ => content.serve(request),
            }
        });
        assert_eq!(pull_note(&mut env, &image).await, text);
        let requests = registry.take_requests(&blob);
        let ranges: Vec<_> = requests.iter().map(|sent| sent.header("range")).collect();
        assert_eq!(ranges, [None, Some("bytes=100000-"), Some("bytes=100000-")]);
    }
}

#[tokio::test]
async fn retries_obey_the_registry_and_end() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let image = registry.publish("1", &[note("one")]);
    let mut refusal = Some(Reply::new(429, "").with("Retry-After", "2"));
    registry
        .script(move |request, content| refusal.take().unwrap_or_else(|| content.serve(request)));
    assert_eq!(pull_note(&mut env, &image).await, "one");
    let requests = registry.take_requests("/manifests/");
    assert!(requests[1].at - requests[0].at >= Duration::from_secs(2));

    let image = registry.publish("2", &[note("two")]);
    for (status, retry_after, reason, attempts) in [
        (503, "0", "503 Service Unavailable", 5),
        (429, "3600", "asks to wait for 3600 s", 1),
        (429, "Tue, 01 Jan 2999 00:00:00 GMT", "asks to wait", 1),
        (404, "", "404 Not Found", 1),
    ] {
        registry.script(move |_, _| Reply::new(status, "").with("Retry-After", retry_after));
        assert_pull_fails(&mut env, &image, reason).await;
        assert_eq!(registry.take_requests("").len(), attempts, "{reason}");
    }

    let (blob, forged) = (digest(&note("two")), note("owt"));
    registry.script(move |request, content| {
        if request.path.ends_with(&blob) {
            Reply::new(200, &forged[..])
        } else {
            content.serve(request)
        }
    });
    assert_pull_fails(&mut env, &image, "does not match its digest").await;
}

#[tokio::test]
async fn no_secret_follows_a_redirect_to_another_server() {
    let (registry, store) = (ScriptedRegistry::start(), ScriptedRegistry::start());
    store.publish("1", &[note("one")]);
    store.script(
        |request, content| match request.path.strip_prefix("/moved") {
            Some(path) => Reply::redirect(path),
            None if request.path.starts_with("/token") => Reply::new(200, r#"{"token": "pass"}"#),
            None => content.serve(request),
        },
    );
    let bearer = format!("Bearer realm=\"http://{}/token\"", registry.host);
    let password = docker_config(&[(&registry.host, "a:b")]);
    let identity = json!({"auths": {&registry.host: {"identitytoken": "id"}}}).to_string();
    for (challenge, config, secret) in [
        ("Basic realm=\"r\"".to_owned(), &password, "Basic YTpi"),
        (bearer.clone(), &password, "Basic YTpi"),
        (bearer, &identity, "refresh_token=id"),
    ] {
        let target = format!("http://{}/moved", store.host);
        registry.script(move |request, _| match request.header("authorization") {
            None if request.path.starts_with("/v2/") => Reply::challenge(&challenge),
            _ => Reply::redirect(&format!("{target}{}", request.path)),
        });
        let mut env = with_images(|images| images.registry_config = Some(config.clone())).await;
        let image = format!("{}/app:1", registry.host);
        assert_eq!(pull_note(&mut env, &image).await, "one");
        assert!(format!("{:?}", registry.take_requests("")).contains(secret));
        let received = store.take_requests("");
        assert_eq!(authorizations(&received), [""; 0]);
        assert!(received.iter().all(|request| request.body.is_empty()));
    }
}

#[tokio::test]
async fn moved_registry_gets_its_own_credentials_or_none() {
    let (old, new) = (ScriptedRegistry::start(), ScriptedRegistry::start());
    new.publish("1", &[note("one")]);
    let bearer = format!("Bearer realm=\"http://{}/token\"", new.host);
    new.script(
        move |request, content| match request.header("authorization") {
            _ if request.path == "/token?scope=repository%3Arenamed%3Apull" => {
                Reply::new(200, r#"{"token": "pass"}"#)
            }
            Some("Bearer pass") => content.serve(request),
            _ => Reply::challenge(&bearer),
        },
    );
    let target = format!("http://{}/v2/renamed", new.host);
    old.script(move |request, _| Reply::redirect(&request.path.replace("/v2/app", &target)));
    let (image, logins) = (
        format!("{}/app:1", old.host),
        [(&*old.host, "a:b"), (&*new.host, "c:d")],
    );
    for (logins, expected) in [
        (&logins[..1], &["Bearer pass"][..]),
        (&logins[..], &["Basic Yzpk", "Bearer pass"][..]),
    ] {
        let mut env =
            with_images(|images| images.registry_config = Some(docker_config(logins))).await;
        assert_eq!(pull_note(&mut env, &image).await, "one");
        assert_eq!(authorizations(&new.take_requests("")), expected);
        assert_eq!(authorizations(&old.take_requests("")), [""; 0]);
    }

    // A registry cannot spend the agent's credentials on another's other pages.
    let target = format!("http://{}/account", new.host);
    old.script(move |_, _| Reply::redirect(&target));
    let mut env = with_images(|images| images.registry_config = Some(docker_config(&logins))).await;
    assert_pull_fails(&mut env, &image, "401 Unauthorized").await;
    assert_eq!(authorizations(&new.take_requests("")), [""; 0]);
}

#[tokio::test]
async fn forced_pull_downloads_only_a_manifest_that_has_changed() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let methods = || {
        let requests = registry.take_requests("/manifests/").into_iter();
        requests.map(|request| request.method).collect::<Vec<_>>()
    };
    let image = registry.publish("1", &[note("one")]);
    assert_eq!(pull_note(&mut env, &image).await, "one");
    assert_eq!(methods(), ["GET"]);
    env.restart().await;
    assert_eq!(pull_note(&mut env, &image).await, "one");
    assert_eq!(methods(), ["HEAD"]);
    registry.publish("1", &[note("two")]);
    assert_eq!(pull_note(&mut env, &image).await, "two");
    assert_eq!(methods(), ["HEAD", "GET"]);

    registry.script(|request, content| content.serve(request).without_headers());
    assert_eq!(pull_note(&mut env, &image).await, "two");
    assert_eq!(methods(), ["HEAD", "GET"]);
    registry.script(|request, content| match &*request.method {
        "HEAD" => Reply::new(405, ""),
        _ => content.serve(request),
    });
    assert_eq!(pull_note(&mut env, &image).await, "two");
    registry.script(|_, _| Reply::new(403, ""));
    assert_pull_fails(&mut env, &image, "403 Forbidden").await;
}

#[tokio::test]
async fn certificate_and_password_that_are_installed_later_need_no_restart() {
    let dir = tempfile::tempdir().unwrap();
    let login = dir.path().join("config.json");
    let mut env = with_images(|images| {
        images.certs_dir = dir.path().to_owned();
        images.registry_config = Some("{}".into());
        images.login_config_path = Some(login.clone());
    })
    .await;
    let (registry, certificate) = ScriptedRegistry::start_self_signed();
    registry.script(|request, content| match request.header("authorization") {
        Some("Basic YTpi") => content.serve(request),
        _ => Reply::challenge("Basic realm=\"r\""),
    });
    let image = registry.publish("1", &[note("one")]);
    let remedy = format!("certs.d/{}/ca.crt", registry.host);
    assert_pull_fails(&mut env, &image, &remedy).await;
    let install_for = |server: &str| {
        fs::create_dir(dir.path().join(server)).unwrap();
        fs::write(dir.path().join(server).join("ca.crt"), &certificate).unwrap();
    };
    install_for("127.0.0.1:1");
    assert_pull_fails(&mut env, &image, &remedy).await;
    install_for(&registry.host);
    assert_pull_fails(&mut env, &image, "401 Unauthorized").await;
    fs::write(&login, docker_config(&[(&registry.host, "a:b")])).unwrap();
    assert_eq!(pull_note(&mut env, &image).await, "one");
}

#[tokio::test]
async fn indexes_may_nest_and_leave_out_platforms() {
    let (mut env, registry) = (with_registries().await, ScriptedRegistry::start());
    let (own, other) = (Arch::default().to_string(), "s390x");
    let listed = |descriptor: &Value, architecture: &str| {
        let mut entry = descriptor.clone();
        entry["platform"] = json!({"os": "linux", "architecture": architecture});
        entry
    };
    let native = registry.put_image(&own, &[note("native")]);
    let foreign = registry.put_image(other, &[note("foreign")]);
    let inner = registry.put_index(&[listed(&foreign, other), listed(&native, &own)]);
    for (entries, expected) in [
        (vec![foreign.clone(), native.clone()], "native"),
        (vec![registry.put_index(&[]), inner], "native"),
        (vec![native.clone(), listed(&foreign, &own)], "foreign"),
    ] {
        let image = registry.tag("1", &registry.put_index(&entries));
        assert_eq!(pull_note(&mut env, &image).await, expected, "{entries:?}");
    }
    let deep = (0..20).fold(native.clone(), |entry, _| registry.put_index(&[entry]));
    let unfit = registry.put_index(&[listed(&native, other), foreign.clone()]);
    for (descriptor, reason) in [
        (deep, "the first 16 entries"),
        (unfit, "it is not built for linux/"),
        (foreign, "it is built for linux/s390x"),
    ] {
        assert_pull_fails(&mut env, &registry.tag("2", &descriptor), reason).await;
    }
}

#[tokio::test]
async fn mirror_may_have_a_path() {
    let (mirror, registry) = (ScriptedRegistry::start(), ScriptedRegistry::start());
    mirror.publish("1", &[note("one")]);
    let mut env = with_images(|images| {
        images.source = Some(format!("http://{}", registry.host).parse().unwrap());
        images.mirrors = vec![format!("http://{}/cache/", mirror.host).parse().unwrap()];
    })
    .await;
    assert_eq!(pull_note(&mut env, "app:1").await, "one");
    assert_eq!(
        mirror.take_requests("")[0].path,
        "/cache/v2/app/manifests/1"
    );
}

/// A process reads its proxy from the environment, so this repeats another test in a new one.
#[test]
fn loopback_is_reached_without_the_proxy() {
    let proxy = ScriptedRegistry::start();
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", "images::registries::mirror_may_have_a_path"]);
    test.env_remove("NO_PROXY").env_remove("no_proxy");
    test.env("HTTP_PROXY", format!("http://{}", proxy.host));
    let report = String::from_utf8(test.output().unwrap().stdout).unwrap();
    assert!(report.contains("1 passed"), "{report}");
    assert!(proxy.take_requests("").is_empty());
}
