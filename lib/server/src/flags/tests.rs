//! Tests for flag parsing from all sources.

use super::*;
use std::time::Duration;

crate::flags! {
    /// Test flags of various types.
    pub(super) struct Flags {
        /// Port.
        pub port: u64 = "5050" from "1" to "60000",
        /// Ping.
        pub agent_ping_timeout | slave_ping_timeout: Duration = "15secs",
        /// Root.
        pub root_submissions: bool = "true",
        /// File.
        pub credentials: Option<PathBuf>,
        /// Name.
        pub cluster: Option<String>,
        /// JSON.
        pub domain: Option<Json>,
        /// ZooKeeper.
        pub zk: Option<String>,
        /// Address.
        pub ip: Option<String>,
        /// Attributes.
        pub attributes: Option<String>,
    }
}

/// A JSON flag value that accepts any string.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Json(String);

impl FlagValue for Json {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<Json, FlagValueError> {
        Ok(Json(text.to_owned()))
    }
}

const TABLE: FlagTable<Flags> = FlagTable {
    binary: "test",
    about: "A test.",
    flags: Flags::DECLARED,
    upstream: UpstreamProgram::MESOS,
    unsupported: &[
        UnsupportedFlag::rejected("acls", "ACLs are not enforced"),
        UnsupportedFlag::ignored("registry", "there is only one registry"),
        UnsupportedFlag::allow_only(
            "isolation",
            &["cgroups/cpu", "cgroups/mem"],
            "no other isolators",
        ),
        UnsupportedFlag::allow_only(
            "authenticate_frameworks",
            &["false"],
            "SASL is not implemented",
        )
        .alias("authenticate"),
    ],
    installation: MesosInstallation {
        names: &["mesos-master"],
        variables: &[("ZK", "zk"), ("IP", "ip"), ("CLUSTER", "cluster")],
        zookeeper_flag: "zk",
        list_flags: &["attributes"],
    },
};

fn into_result(parsed: ParsedFlags<Flags>) -> Result<(Flags, StartupInfo), String> {
    let errors: Vec<_> = parsed.errors.iter().map(ToString::to_string).collect();
    if errors.is_empty() {
        Ok((parsed.flags, parsed.startup))
    } else {
        Err(errors.join("\n"))
    }
}

fn parse_all(
    arguments: &[&str],
    environment: &[(&str, &str)],
) -> Result<(Flags, StartupInfo), String> {
    let environment = environment
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    into_result(
        TABLE
            .parse(arguments.iter().copied(), environment, None)
            .unwrap(),
    )
}

fn parse_flags(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Flags, String> {
    parse_all(arguments, environment).map(|(flags, _)| flags)
}

#[test]
fn command_line_syntax() {
    let flags = parse_flags(
        &["--port=1", "--no-root_submissions", "--cluster", "x y"],
        &[],
    )
    .unwrap();
    assert_eq!(flags.port, 1);
    assert!(!flags.root_submissions);
    assert_eq!(flags.cluster.as_deref(), Some("x y"));
    assert_eq!(flags.agent_ping_timeout, Duration::from_secs(15));
    let aliased = parse_flags(&["--slave_ping_timeout=1mins"], &[]).unwrap();
    assert_eq!(aliased.agent_ping_timeout, Duration::from_secs(60));
}

#[test]
fn sources_apply_in_order_of_precedence() {
    let both = [
        ("MESOS_PORT", "1"),
        ("TEPUI_PORT", "2"),
        ("MESOS_WHATEVER", "x"),
        ("MESOS_VERSION", "1.11.0"),
        ("LIBPROCESS_IP", "10.0.0.1"),
    ];
    let flags = parse_flags(&[], &both).unwrap();
    assert_eq!(flags.ip.as_deref(), Some("10.0.0.1"));
    let flag = parse_flags(&["--ip=10.0.0.2"], &both).unwrap();
    assert_eq!(flag.ip.as_deref(), Some("10.0.0.2"));
    assert_eq!(parse_flags(&[], &both[..1]).unwrap().port, 1);
    assert_eq!(parse_flags(&[], &both).unwrap().port, 2);
    assert_eq!(parse_flags(&["--port=3"], &both).unwrap().port, 3);
}

#[test]
fn errors_name_the_expected_input() {
    for (arguments, text) in [
        (
            &["--prot=1"][..],
            "unknown flag --prot; did you mean --port?",
        ),
        (
            &["--acls={}"],
            "--acls is not supported: ACLs are not enforced; pass --leave_out=acls to ignore it",
        ),
        (
            &["--port=1", "--port=2"],
            "--port is specified more than once",
        ),
        (&["--port"], "--port: missing value: expected --name=value"),
        (&["--port=x"], "--port: \"x\" is not a non-negative integer"),
        (&["--port=0"], "--port: expected 1 to 60000"),
        (
            &["--no-port"],
            "--no-port: no- applies only to boolean flags and takes no value",
        ),
        (
            &["port"],
            "unexpected argument \"port\": expected --name=value",
        ),
        (
            &["--port=x", "--prot=1"],
            "unknown flag --prot; did you mean --port?\n--port: \"x\" is not a non-negative \
             integer",
        ),
    ] {
        assert_eq!(parse_flags(arguments, &[]).map(drop), Err(text.to_owned()));
    }
}

/// A Mesos setting is handled the same way in every source.
#[test]
fn unsupported_mesos_flags_are_ignored_or_rejected() {
    for name in ["ACLS", "acls", "Acls"] {
        let variable = format!("MESOS_{name}");
        let error = parse_flags(&[], &[(&variable, "{}")]).unwrap_err();
        assert!(
            error.starts_with(&format!("{variable} is not supported")),
            "{error}"
        );
    }
    for (variable_pair, is_rejected) in [
        (("MESOS_ISOLATION", "cgroups/cpu,cgroups/mem"), false),
        (("MESOS_ISOLATION", "cgroups/cpu,network/cni"), true),
        (("TEPUI_ISOLATION", "linux/seccomp"), true),
        (("MESOS_AUTHENTICATE", "true"), true),
        (("MESOS_AUTHENTICATE_FRAMEWORKS", "false"), false),
        (("MESOS_NO-AUTHENTICATE", ""), false),
        (("MESOS_REGISTRY", "in_memory"), false),
        (("MESOS_ACLS", ""), false),
        (("LIBPROCESS_SSL_CA_DIR", "/etc/ssl"), false),
    ] {
        assert_eq!(
            parse_flags(&[], &[variable_pair]).is_err(),
            is_rejected,
            "{variable_pair:?}"
        );
    }
    let tls = ("LIBPROCESS_SSL_ENABLED", "1");
    assert!(parse_flags(&[], &[tls, ("LIBPROCESS_SSL_CA_DIR", "/etc/ssl")]).is_err());
    // Only the highest-precedence value is validated.
    let (_, effective) =
        parse_all(&["--isolation=cgroups/cpu"], &[("MESOS_ISOLATION", "x")]).unwrap();
    assert_eq!(effective.ignored, ["--isolation: no other isolators"]);
    let both = [("MESOS_ACLS", "{}"), ("MESOS_REGISTRY", "x")];
    let (_, both) = parse_all(&["--leave_out=acls"], &both).unwrap();
    assert_eq!(
        both.ignored,
        [
            "MESOS_ACLS: ACLs are not enforced",
            "MESOS_REGISTRY: there is only one registry"
        ]
    );
    let error = parse_flags(&["--leave_out=port,x"], &[]).unwrap_err();
    assert!(error.contains("--port is supported"), "{error}");
}

#[test]
fn libprocess_ssl_variables_configure_tls() {
    let common = |variables: &[(&str, &str)]| parse_all(&[], variables).unwrap().1.common;
    let files = [
        ("LIBPROCESS_SSL_CERT_FILE", "/cert"),
        ("SSL_KEY_FILE", "/key"),
        ("LIBPROCESS_SSL_REQUIRE_CERT", "true"),
        ("SSL_SUPPORT_DOWNGRADE", "1"),
    ];
    // Unless TLS is enabled, these variables are assumed to belong to other programs.
    assert_eq!(common(&files).tls_cert_file, None);
    let with_tls = common(&[&files[..], &[("SSL_ENABLED", "true")]].concat());
    assert_eq!(with_tls.tls, Some(true));
    assert_eq!(with_tls.tls_cert_file, Some("/cert".into()));
    assert_eq!(with_tls.tls_key_file, Some("/key".into()));
    assert_eq!(with_tls.tls_client_certs, ClientAuth::Required);
    assert!(with_tls.tls_support_downgrade);
}

#[test]
fn values_are_read_from_files() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("value");
    std::fs::write(&file, "from a file\r\n").unwrap();
    let path = file.display();
    let flags = parse_flags(
        &[
            &format!("--cluster=file://{path}"),
            &format!("--credentials=file://{path}"),
            &format!("--domain={path}"),
        ],
        &[],
    )
    .unwrap();
    assert_eq!(flags.cluster.as_deref(), Some("from a file"));
    assert_eq!(flags.domain, Some(Json("from a file".to_owned())));
    assert_eq!(flags.credentials.as_ref(), Some(&file));

    std::fs::remove_file(file).unwrap();
    std::fs::write(dir.path().join("port"), "77\n").unwrap();
    std::fs::write(dir.path().join("?no-root_submissions"), "").unwrap();
    std::fs::write(dir.path().join(".port.swp"), "1").unwrap();
    let parsed = TABLE.parse(Vec::<String>::new(), [], Some(dir.path()));
    let (flags, _) = into_result(parsed.unwrap()).unwrap();
    assert_eq!(flags.port, 77);
    assert!(!flags.root_submissions);
}

/// Uses the file layout that the Mesos packages install.
#[test]
fn reads_mesos_installation_files() {
    let etc = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = etc.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let zk = etc.path().join("mesos/zk");
    write("mesos/zk", "zk://a:1/mesos\n");
    write(
        "default/mesos",
        "# Logs\nLOGS=/var/log/mesos\nULIMIT=\"-n 16384\"\nIP=\nexport MESOS_PORT=99\n",
    );
    let master = format!("ZK=`cat {}`\nCLUSTER='my cluster'\n", zk.display());
    write("default/mesos-master", &master);
    write("mesos-master/registry", "in_memory\n");
    write("mesos-master/slave_ping_timeout", "20secs");
    write("mesos-master/?no-root_submissions", "");
    write("mesos-master/attributes/rack", "r1\n");
    write("mesos-master/attributes/zone", "z2");
    write("mesos-master/attributes/none", "");
    let config = format!("--mesos_config={}", etc.path().display());
    let (flags, startup) = parse_all(&[&config], &[]).unwrap();
    assert_eq!(flags.zk.as_deref(), Some("zk://a:1/mesos"));
    assert_eq!(flags.cluster.as_deref(), Some("my cluster"));
    assert_eq!(flags.attributes.as_deref(), Some("rack:r1;zone:z2"));
    assert_eq!(flags.agent_ping_timeout, Duration::from_secs(20));
    assert_eq!(flags.ip, None);
    assert_eq!(flags.port, 99);
    assert!(!flags.root_submissions);
    assert_eq!(startup.ignored.len(), 1);
    let flags = parse_flags(&[&config, "--port=1"], &[("MESOS_CLUSTER", "new")]).unwrap();
    assert_eq!((flags.port, flags.cluster.as_deref()), (1, Some("new")));

    // `mesos/zk` applies even without the defaults file that reads it.
    write("default/mesos-master", "");
    let flags = parse_flags(&[&config], &[]).unwrap();
    assert_eq!(flags.zk.as_deref(), Some("zk://a:1/mesos"));
    write("mesos/zk", "\n");
    assert_eq!(parse_flags(&[&config], &[]).unwrap().zk, None);

    // Each error names the file that caused it.
    write("mesos-master/acls", "{}");
    write("mesos-master/prot", "1");
    write("default/mesos", "SSL_ENABLED=1\nSSL_CA_DIR=/etc/ssl\n");
    let error = parse_flags(&[&config], &[]).unwrap_err();
    assert!(error.contains("SSL_CA_DIR is not supported"), "{error}");
    write("default/mesos", "nonsense here\n");
    let error = parse_flags(&[&config], &[]).unwrap_err();
    for part in [
        "mesos-master/acls is not supported",
        "mesos-master/prot; did",
        "nonsense",
    ] {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn effective_values_are_displayed_with_secrets_redacted() {
    let (_, startup) = parse_all(
        &["--zk=zk://me:secret@a:1/mesos", "--no-root_submissions"],
        &[],
    )
    .unwrap();
    let display = |name: &str| startup.display_values.get(name).map(String::as_str);
    assert_eq!(display("zk"), Some("zk://me:***@a:1/mesos"));
    assert_eq!(display("root_submissions"), Some("false"));
    assert_eq!(display("agent_ping_timeout"), Some("15secs"));
    assert_eq!(display("cluster"), None);
    let display = |text: &str| value::SecretJson::display(text);
    assert_eq!(display(r#"{"auths": {"hub": {"auth": "x"}}}"#), "***");
    assert_eq!(
        display("/root/.docker/config.json"),
        "/root/.docker/config.json"
    );
}

/// Marathon has its own syntax for boolean flags and its own environment variable names.
#[test]
fn marathon_flag_conventions_are_supported() {
    let table = FlagTable {
        upstream: UpstreamProgram {
            name: "Marathon",
            env_prefix: "marathon_",
            negation_prefix: "disable_",
            empty_env_enables: true,
            env_aliases: &[("mesosphere_cluster", "cluster")],
        },
        ..TABLE
    };
    let read = |arguments: &[&str], environment: &[(&str, &str)]| {
        let environment = environment.iter();
        let environment = environment.map(|(name, value)| ((*name).into(), (*value).into()));
        let parsed = table.parse(arguments.iter().copied(), environment, None);
        into_result(parsed.unwrap()).map(|(flags, _)| flags)
    };
    for off in [
        read(&["--disable_root_submissions"], &[]),
        read(&["--no-root_submissions"], &[]),
        read(&[], &[("MARATHON_DISABLE_ROOT_SUBMISSIONS", "")]),
    ] {
        assert!(!off.unwrap().root_submissions);
    }
    let variables = [
        ("MARATHON_ROOT_SUBMISSIONS", ""),
        ("MARATHON_PORT", "7"),
        ("MESOS_PORT", "8"),
        ("MESOSPHERE_CLUSTER", "x"),
    ];
    let flags = read(&[], &variables).unwrap();
    assert!(flags.root_submissions);
    assert_eq!((flags.port, flags.cluster.as_deref()), (7, Some("x")));
}

#[test]
fn installation_files_may_be_saved_on_windows() {
    let etc = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("default/mesos", "# Logs\n\nCLUSTER=blue\n"),
        ("mesos/zk", "# ensemble\nzk://a:1/mesos \n"),
        ("mesos-master/port", "77 # default\n\n"),
        ("mesos-master/attributes/rack", "# row 1\nr1\n"),
    ] {
        let path = etc.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(path, bytes).unwrap();
    }
    let config = format!("--mesos_config={}", etc.path().display());
    let flags = parse_flags(&[&config], &[]).unwrap();
    assert_eq!(flags.cluster.as_deref(), Some("blue"));
    assert_eq!(flags.zk.as_deref(), Some("zk://a:1/mesos"));
    assert_eq!(flags.port, 77);
    assert_eq!(flags.attributes.as_deref(), Some("rack:r1"));
}

#[test]
fn misspelled_keys_in_json_flags_are_refused() {
    use crate::proto::mesos::v1::DomainInfo;
    let domain = r#"{"region": {"name": "eu"}, "zone": {"name": "a"}}"#;
    let parse = |key: &str| DomainInfo::parse(&format!("// ours\n{{\"{key}\": {domain}}}"));
    assert!(parse("fault_domain").unwrap().fault_domain.is_some());
    let error = parse("fault_domian").unwrap_err().to_string();
    assert!(
        error.starts_with("line 2: fault_domian: unknown key"),
        "{error}"
    );
}
