//! Tests that every option in the table has its declared effect and that values parse as in the
//! Docker CLI.

use super::*;
use bollard::models::{ContainerCreateBody, HostConfig};
use std::{path::Path, process::Command};

fn read_fake_file(location: &ResolvedPath) -> Result<String, String> {
    match location.path().to_str().unwrap_or_default() {
        "/sandbox/vars.env" | "/volumes/v/vars.env" => {
            Ok("# of the file\nFROM_FILE=1\nOWN=file\nALONE\n".to_owned())
        }
        "/sandbox/long" => Ok(format!("LONG={}", "x".repeat(1 << 20))),
        "/sandbox/labels" => Ok("team=a b\nempty\n".to_owned()),
        "/sandbox/profile.json" => Ok("{ \"defaultAction\":\n \"SCMP_ACT_ALLOW\" }".to_owned()),
        _ => Err("an existing file".to_owned()),
    }
}

/// Returns the create request body for these parameters and minor API version.
fn build_body(parameters: &[(&str, &str)], minor: usize) -> Result<serde_json::Value, String> {
    let volumes = [("/volumes/v".into(), "data".to_owned(), false)];
    let resolver = SandboxView::new(Path::new("/sandbox"), &volumes)?;
    let files = ParameterFiles::new(&resolver, &read_fake_file);
    let mut request = CreateRequest {
        body: ContainerCreateBody {
            host_config: Some(HostConfig {
                network_mode: Some("overlay".to_owned()),
                cpu_quota: Some(1),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        },
        ..CreateRequest::default()
    };
    request.environment.set("OWN".into(), "task".into());
    for (key, value) in parameters {
        apply(&mut request, key, value, &files)?;
    }
    request.finish();
    request.check_api_version(minor)?;
    request.to_json(minor)
}

#[track_caller]
fn field_after(key: &str, value: &str, pointer: &str) -> serde_json::Value {
    let body = build_body(&[(key, value)], 50).expect(key);
    body.pointer(pointer).cloned().unwrap_or_default()
}

#[track_caller]
fn assert_rejected(key: &str, value: &str, expected: &str) {
    let error = build_body(&[(key, value)], 50).expect_err(key);
    assert!(
        error.contains(&format!("parameter {key}")) && error.contains(expected),
        "{error}"
    );
}

#[test]
fn every_table_entry_behaves_as_declared() {
    let baseline = build_body(&[], 50).expect("valid parameters");
    for parameter in table::TABLE {
        for name in parameter.names {
            let minor = if *name == "kernel-memory" { 41 } else { 50 };
            let body = build_body(&[(name, parameter.example)], minor);
            match parameter.support {
                ParameterSupport::Supported => {
                    let body = body.expect(name);
                    // The agent implements these itself, so they do not change the body.
                    let agent_side = ["attach", "platform", "pull", "rm"];
                    assert_eq!(
                        body == baseline,
                        agent_side.contains(&parameter.names[0]),
                        "{name}: {body}"
                    );
                }
                ParameterSupport::Ignored(..) => assert_eq!(body.as_ref(), Ok(&baseline), "{name}"),
                ParameterSupport::Rejected(reason) => {
                    let error = body.expect_err(name);
                    assert!(error.contains(name) && error.contains(reason), "{error}");
                }
            }
        }
    }
}

#[test]
fn table_covers_every_option_of_the_installed_docker() {
    let help = Command::new("docker").args(["run", "--help"]).output();
    let help = help.expect("these tests need Docker").stdout;
    let help = String::from_utf8(help).expect("text");
    let options: Vec<&str> = help
        .lines()
        .filter_map(|it| it.split_once("--")?.1.split([' ', '\n']).next())
        .filter(|it| !it.is_empty() && *it != "help" && !it.starts_with('1'))
        .collect();
    assert!(options.len() > 90, "{options:?}");
    for option in options {
        assert!(
            table::find(option).is_some(),
            "{option} is not in the table"
        );
    }
}

#[test]
fn parameter_reference_is_current() {
    let (mut supported, mut ignored, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
    for parameter in table::TABLE {
        let names = parameter.names.iter().filter(|name| name.len() > 1);
        let names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
        let (rows, text) = match parameter.support {
            ParameterSupport::Supported => (&mut supported, format!("`{}`", parameter.example)),
            ParameterSupport::Ignored(_, reason) => (&mut ignored, reason.to_owned()),
            ParameterSupport::Rejected(reason) => (&mut rejected, reason.to_owned()),
        };
        rows.push([names.join(", "), text]);
    }
    for (section, column, rows) in [
        ("supported", "Example", supported),
        ("ignored", "Reason", ignored),
        ("rejected", "Reason", rejected),
    ] {
        let table = tepui_format_test::markdown_table(["Parameter", column], rows);
        tepui_format_test::assert_generated("docs/reference/docker-parameters.md", section, &table);
    }
}

#[test]
fn errors_name_the_parameter_and_expected_value() {
    assert_rejected("colour", "red", "option of docker run");
    assert_rejected("--rm", "true", "without dashes");
    assert_rejected("name", "x", "not allowed");
    assert_rejected("detach", "true", "false");
    assert_rejected("disable-content-trust", "false", "signatures");
    assert_rejected("isolation", "hyperv", "default");
    assert_rejected("memory", "much", "64m");
    assert_rejected("read-only", "maybe", "true or false");
    assert_rejected("label", "tepui.owner=x", "tepui.");
    assert_rejected("label-file", "nowhere", "an existing file");
    assert_rejected("env-file", "../vars.env", "inside the sandbox");
    assert_rejected("ulimit", "nofile=2:1", "nofile=1024:2048");
    assert_rejected("publish", "h:1:2", "container port");
    assert_rejected("device", "fuse", "/dev/x");
    assert_rejected("restart", "always:3", "on-failure");
    assert_rejected("ip", "::1", "IPv4");
    assert_rejected("mac-address", "12:34", "MAC address");
    assert_rejected("mount", "type=bind,source=/a", "target");
    assert_rejected("mount", "type=bind,target=/b", "source");
    assert_rejected(
        "mount",
        "type=bind,source=/a,target=/b,colour=red",
        "colour",
    );
    assert_rejected(
        "mount",
        "type=tmpfs,target=/b,volume-nocopy",
        "volume-nocopy",
    );
    assert_rejected("volume", "./x:/y:z", "option z");
    assert_rejected("volume", "./../x:/y", "inside the sandbox");
    assert_rejected("cpus", "inf", "1.5");
    assert_rejected("dns", "example.org", "address");
}

#[test]
fn boolean_options_accept_empty_and_literal_values() {
    for (text, expected) in [("", true), ("true", true), ("1", true), ("false", false)] {
        assert_eq!(
            field_after("init", text, "/HostConfig/Init"),
            serde_json::json!(expected)
        );
    }
}

#[test]
fn log_size_is_limited_unless_overridden() {
    let log = |parameters: &[(&str, &str)]| {
        let body = build_body(parameters, 50).expect("valid parameters");
        let log = &body["HostConfig"]["LogConfig"];
        let size = log["Config"]["max-size"].as_str().unwrap_or("-");
        format!("{} {size}", log["Type"].as_str().unwrap_or_default())
    };
    assert_eq!(log(&[]), "json-file 10m");
    assert_eq!(log(&[("log-opt", "max-size=1g")]), "json-file 1g");
    assert_eq!(log(&[("log-driver", "json-file")]), "json-file 10m");
    assert_eq!(log(&[("log-driver", "none")]), "none -");
    assert_eq!(
        log(&[("log-opt", "max-size=5m"), ("log-driver", "local")]),
        "local 5m"
    );
}

#[test]
fn env_and_label_files_have_lowest_precedence() {
    let body = build_body(
        &[
            ("env", "LAST=1"),
            ("env", "ALONE"),
            ("env", "OWN"),
            ("env-file", "data/vars.env"),
            ("env", "LAST=2"),
            ("label", "team=b"),
            ("label-file", "labels"),
        ],
        50,
    )
    .expect("valid parameters");
    assert_eq!(
        body["Env"],
        serde_json::json!(["OWN=task", "LAST=2", "ALONE", "FROM_FILE=1"])
    );
    assert_eq!(
        body["Labels"],
        serde_json::json!({"team": "b", "empty": ""})
    );
}

#[test]
fn total_file_size_is_limited() {
    assert!(build_body(&[("env-file", "long"); 3], 50).is_ok());
    let error = build_body(&[("env-file", "long"); 4], 50).expect_err("too long");
    assert!(error.contains("4194304 bytes in total"), "{error}");
}

#[test]
fn exposed_and_published_ports_are_limited() {
    let body =
        build_body(&[("expose", "1-65535"), ("publish", "1-1000")], 50).expect("valid parameters");
    let exposed = body["ExposedPorts"].as_object().map(serde_json::Map::len);
    assert_eq!(exposed, Some(65_535));
    let error = build_body(&[("expose", "1-65535"); 4], 50).expect_err("too many");
    assert!(error.contains("200000 ports"), "{error}");
    let error = build_body(&[("publish", "1-1001")], 50).expect_err("too many");
    assert!(error.contains("1000 published ports"), "{error}");
}

#[test]
fn endpoint_options_apply_to_the_network() {
    let body = build_body(
        &[
            ("net-alias", "web"),
            ("ip", "172.30.0.5"),
            ("mac-address", "92:d0:c6:0a:29:33"),
            ("link", "db:db"),
            ("net", "name=mine,alias=www,driver-opt=a=b"),
        ],
        50,
    )
    .expect("valid parameters");
    let endpoint = &body["NetworkingConfig"]["EndpointsConfig"]["mine"];
    assert_eq!(body["HostConfig"]["NetworkMode"], "mine");
    assert_eq!(endpoint["Aliases"], serde_json::json!(["web", "www"]));
    assert_eq!(endpoint["IPAMConfig"]["IPv4Address"], "172.30.0.5");
    assert_eq!(endpoint["MacAddress"], "92:d0:c6:0a:29:33");
    assert_eq!(endpoint["Links"], serde_json::json!(["db:db"]));
    let older = build_body(&[("mac-address", "92:d0:c6:0a:29:33"), ("net", "host")], 41);
    let older = older.expect("valid parameters");
    assert_eq!(older["MacAddress"], "92:d0:c6:0a:29:33");
    assert!(older.get("NetworkingConfig").is_none_or(|it| it.is_null()));
}

#[test]
fn second_network_gets_its_own_endpoint() {
    let parameters = [
        ("network", "mine"),
        ("network", "Name=other,Alias=web"),
        ("ip", "172.30.0.5"),
    ];
    let body = build_body(&parameters, 44).expect("valid parameters");
    let endpoints = &body["NetworkingConfig"]["EndpointsConfig"];
    assert_eq!(body["HostConfig"]["NetworkMode"], "mine");
    assert_eq!(endpoints["mine"]["IPAMConfig"]["IPv4Address"], "172.30.0.5");
    assert_eq!(endpoints["other"]["Aliases"], serde_json::json!(["web"]));
}

#[test]
fn mounts_reach_persistent_volumes_through_the_sandbox() {
    let mounts = |key: &str, text: &str| field_after(key, text, "/HostConfig/Mounts").to_string();
    for (key, text) in [
        ("mount", "type=bind,src=./data/db,dst=/db,readonly"),
        ("volume", "./data/db:/db:ro"),
    ] {
        let json = mounts(key, text);
        assert!(
            json.contains(r#""Source":"/volumes/v/db""#) && json.contains(r#""ReadOnly":true"#),
            "{json}"
        );
    }
    let json = mounts("volume", ".:/all");
    assert!(json.contains(r#""Target":"/all/data""#), "{json}");
    assert_eq!(
        field_after("volume", "/srv:/data:ro,z", "/HostConfig/Binds/0"),
        "/srv:/data:ro,z"
    );
    let json = mounts(
        "mount",
        r#"source=v,target=/v,volume-driver=local,"volume-opt=o=addr=1,rw""#,
    );
    assert!(json.contains(r#""o":"addr=1,rw""#), "{json}");
}

#[test]
fn older_engines_get_binds_so_that_they_create_directories() {
    let host = |path: &str| {
        let body = build_body(&[("volume", path)], 41).expect("valid parameters");
        body["HostConfig"].clone()
    };
    let host_config = host("./new:/new:ro,rslave");
    assert_eq!(
        host_config["Binds"],
        serde_json::json!(["/sandbox/new:/new:ro,rslave"])
    );
    assert_eq!(host_config["Mounts"], serde_json::json!([]));
}

#[test]
fn options_unsupported_by_the_api_version_are_rejected() {
    for (key, text, min_minor) in [
        ("annotation", "a", 43),
        ("health-start-interval", "5s", 44),
        ("mount", "source=v,target=/v,volume-subpath=a", 45),
    ] {
        let error = build_body(&[(key, text)], min_minor - 1).expect_err(key);
        assert!(
            error.contains("not supported by this Docker engine"),
            "{error}"
        );
        assert!(build_body(&[(key, text)], min_minor).is_ok(), "{key}");
    }
    assert!(build_body(&[("kernel-memory", "64m")], 42).is_err());
}

#[test]
fn security_opt_reads_seccomp_profiles_and_unmasks_system_paths() {
    assert_eq!(
        field_after(
            "security-opt",
            "seccomp=profile.json",
            "/HostConfig/SecurityOpt/0"
        ),
        r#"seccomp={"defaultAction":"SCMP_ACT_ALLOW"}"#
    );
    assert_eq!(
        field_after("security-opt", "label:disable", "/HostConfig/SecurityOpt/0"),
        "label=disable"
    );
    assert_eq!(
        field_after(
            "security-opt",
            "systempaths=unconfined",
            "/HostConfig/MaskedPaths"
        ),
        serde_json::json!([])
    );
    assert_rejected("security-opt", "seccomp=nowhere", "an existing file");
}

#[test]
fn last_rm_parameter_wins() {
    let removes = |values: &[&str]| {
        let parameters = values.iter().map(|it| wire::Parameter {
            key: "rm".into(),
            value: (*it).into(),
        });
        let docker = wire::container_info::DockerInfo {
            parameters: parameters.collect(),
            ..Default::default()
        };
        removes_on_exit(Some(&wire::ContainerInfo {
            docker: Some(docker),
            ..Default::default()
        }))
    };
    assert!(removes(&["true"]) && removes(&["false", ""]));
    assert!(!removes(&[]) && !removes(&["true", "false"]));
}
