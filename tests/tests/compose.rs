//! `tepui apply` with Compose files, as far as the scheduler. `make test-manual` runs their images.

use crate::teams::site::{Client, Site};
use anyhow::{Result, ensure};
use serde_json::json;
use std::fs;
use tepui_test_support::namespaces::{run_command, run_isolated};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

const PROJECT: &str = "
services:
  web:
    image: nginx:stable
    ports: ['80:80', '3000:80']
    tmpfs: /tmp
    cap_drop: [ALL]
    cap_add: [CHOWN]
    security_opt: ['no-new-privileges:true']
    volumes: ['./conf:/etc/nginx/conf.d:ro']
    secrets: [token]
    x-tepui: {routes: [{host: shop.example, https: true}]}
  db:
    image: postgres:${VERSION}
    mem_limit: 256m
    healthcheck: {test: [CMD, pg_isready]}
    volumes: ['data:/var/lib/postgresql/data']
volumes: {data: {x-tepui: {size: 10m}}}
secrets: {token: {environment: TOKEN}}
";

fn instances(tepui: &Client) -> Result<Vec<String>> {
    let apps = tepui.get("/service/marathon/v2/apps")?.json()?;
    let apps = apps["apps"].as_array().into_iter().flatten();
    Ok(apps
        .map(|app| {
            format!(
                "{} {}",
                app["id"].as_str().unwrap_or_default(),
                app["instances"]
            )
        })
        .collect())
}

#[test]
fn a_deployer_applies_a_project_twice_and_its_removal_keeps_the_service_with_data() -> Result<()> {
    // The agent sets up the project's network, and tries to pull its images.
    run_isolated(apply_and_remove)
}

fn apply_and_remove() -> Result<()> {
    let resolver = tempfile::NamedTempFile::new()?;
    fs::write(&resolver, "nameserver 10.255.255.1\n")?;
    let resolver = resolver.path().display();
    run_command(&format!("mount --bind {resolver} /etc/resolv.conf"))?;
    let site = Site::start()?;
    let (shop, _) = site.enable_teams()?;
    let dir = tempfile::tempdir()?;
    let (project, file) = (
        dir.path().join("blog"),
        dir.path().join("blog/compose.yaml"),
    );
    fs::create_dir_all(project.join("conf"))?;
    fs::write(project.join("conf/site.conf"), "server {}")?;
    fs::write(project.join(".env"), "VERSION=17\nTOKEN=secret\n")?;
    fs::write(&file, PROJECT)?;
    let apply = format!("apply -f {}", file.display());

    let plan = shop.command(&format!("{apply} --plan")).output()?;
    let notes = String::from_utf8(plan.stderr)?;
    ensure!(
        plan.status.success() && notes.contains("is a persistent volume of 10 MB"),
        "{notes}"
    );
    shop.run(&apply)?;
    assert_eq!(instances(&shop)?, ["/shop/blog/db 1", "/shop/blog/web 1"]);
    wait_for(
        "a subnet away from the name server",
        DEFAULT_TIMEOUT,
        || {
            let networks = site.ops.run("network list")?;
            Ok(networks.contains("10.254.224.0/19").then_some(()))
        },
    )?;
    assert_eq!(shop.json(&apply)?["services"]["changes"], json!([]));
    let native = dir.path().join("native.json");
    fs::write(&native, shop.run(&format!("{apply} --team shop --print"))?)?;
    assert_eq!(
        shop.json(&format!("apply -f {}", native.display()))?["services"]["changes"],
        json!([])
    );

    fs::write(&file, PROJECT.replace("  db:", "  postgres:"))?;
    shop.refused(&apply, "which /shop/blog/db has")?;
    assert_eq!(
        shop.json("apply --delete blog")?["secrets"],
        json!(["shop/blog/token"])
    );
    assert_eq!(instances(&shop)?, ["/shop/blog/db 0"]);
    fs::write(&file, PROJECT)?;
    shop.run(&format!("{apply} --force"))?;
    assert_eq!(instances(&shop)?, ["/shop/blog/db 1", "/shop/blog/web 1"]);
    Ok(())
}
