//! Certificate files that are bad, or become so.

use super::{
    options,
    rig::{Rig, free_port, has, until},
};
use crate::{loader::Loader, plan::Catalog};
use std::{fs, path::Path, process::Stdio, sync::atomic::Ordering};

/// Returns a certificate that expires in `year`, and its key.
fn pair(name: &str, year: i32) -> [String; 2] {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    [
        parameters.self_signed(&key).unwrap().pem(),
        key.serialize_pem(),
    ]
}

/// Loads the directory `certs` as a balancer does when it starts.
async fn start(dir: &Path) -> anyhow::Result<Loader> {
    let (dir, port) = (dir.display(), free_port());
    let flags = format!(
        "--work_dir {dir}/lb --ssl_certs {dir}/certs --bind 127.0.0.1 --dont_bind_http_https \
         --stats_port {port}"
    );
    // A child process of another test holds the previous loader's lock until it has started.
    let mut result = None;
    until("the work directory", async || {
        let loaded = result.insert(Loader::new(options(&flags)).await);
        !(loaded.as_ref()).is_err_and(|it| it.to_string().contains("another balancer"))
    })
    .await;
    result.unwrap()
}

/// Returns the contents of the served certificates, and the number of bad files.
async fn refresh(loader: &mut Loader) -> (Vec<String>, usize) {
    loader.inspect_host(&Catalog::default(), None).await;
    loader.remove_unused_certificates();
    let read = |it: &str| fs::read_to_string(loader.haproxy.dir.path.join(it)).unwrap();
    let list = read(loader.facts.default_certificates.last().unwrap());
    let bad_files = loader.bad_certificate_files().load(Ordering::Relaxed);
    (list.lines().map(read).collect(), bad_files)
}

#[tokio::test]
async fn a_bad_file_keeps_its_last_good_version_and_blocks_no_other() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("certs")).unwrap();
    let write = |name, text: &str| {
        fs::write(dir.path().join("new"), text).unwrap();
        fs::rename(dir.path().join("new"), dir.path().join("certs").join(name)).unwrap();
    };
    let ([certificate, key], good) = (pair("b.test", 3000), pair("b.test", 3000).concat());
    let bad_contents = [
        (String::new(), "expected a PEM file"),
        (certificate.clone(), "no private key"),
        (certificate.clone() + &key[..100], "incomplete"),
        (key + &certificate + &certificate[..200], "incomplete"),
        (certificate + &pair("b.test", 3000)[1], "HAProxy refuses it"),
    ];
    for (text, reason) in &bad_contents {
        write("b.pem", text);
        let error = start(dir.path()).await.err().unwrap().to_string();
        has(&error, "/certs/b.pem: ");
        has(&error, reason);
        assert!(!error.contains("certificate-copies"), "{error}");
    }

    let mut other = pair("a.test", 3000).concat();
    write("a.pem", &other);
    let mut loader = start(dir.path()).await.unwrap();
    assert_eq!(refresh(&mut loader).await, (vec![other.clone()], 1));
    write("b.pem", &good);
    assert_eq!(refresh(&mut loader).await, (vec![other, good.clone()], 0));
    let expired = pair("b.test", 2000).concat();
    for text in bad_contents.iter().map(|it| &it.0).chain([&expired]) {
        other = pair("a.test", 3000).concat();
        write("a.pem", &other);
        write("b.pem", text);
        assert_eq!(refresh(&mut loader).await, (vec![other, good.clone()], 1));
    }

    // The last good versions outlast a restart, even if every file is bad.
    let served = refresh(&mut loader).await.0;
    drop(loader);
    write("a.pem", "nonsense");
    let mut loader = start(dir.path()).await.unwrap();
    assert_eq!(refresh(&mut loader).await, (served, 2));

    // A removed file is dropped. An expired one without a better version comes last.
    fs::remove_file(dir.path().join("certs/a.pem")).unwrap();
    write("0.pem", &expired);
    assert_eq!(refresh(&mut loader).await, (vec![good, expired], 2));
}

#[tokio::test]
async fn a_missing_file_is_counted_and_does_not_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.pem"), pair("a.test", 3000).concat()).unwrap();
    let rig = Rig::start(&format!(
        "--ssl_certs {0}/a.pem,{0}/b.pem",
        dir.path().display()
    ))
    .await;
    let mut metrics = String::new();
    until("the metrics", async || {
        metrics = rig.status("/tepui/metrics").await;
        metrics.contains(" 200 ")
    })
    .await;
    has(&metrics, "\ntepui_discovery_table_stale 0\n");
    has(&metrics, "\ntepui_lb_bad_certificate_files 1\n");
    rig.stop().await;
}

#[tokio::test]
async fn the_self_signed_certificate_hides_no_wildcard_of_the_cluster() {
    let mut rig = Rig::start("--domain apps.test").await;
    let [certificate, key] = pair("*.apps.test", 3000);
    let directory = rig.options.work_dir.join("cluster-certificates");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("wildcard.pem"), certificate.clone() + &key).unwrap();
    rig.send().await;
    let (line, port) = (certificate.lines().nth(4).unwrap(), rig.options.https_port);
    let served_for = async |name: &str| {
        let mut client = tokio::process::Command::new("openssl");
        client.args(["s_client", "-servername", name, "-connect"]);
        client.arg(format!("127.0.0.1:{port}"));
        let output = client.stdin(Stdio::null()).output().await.unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    until("the wildcard", async || {
        served_for("web.apps.test").await.contains(line)
    })
    .await;
    has(&served_for("other.test").await, "BEGIN CERTIFICATE");
    assert!(!served_for("other.test").await.contains(line));
    rig.stop().await;
}
