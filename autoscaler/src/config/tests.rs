//! Tests of the configuration file.

use super::*;

const POOL: &str = r#"
[[pools]]
name = "workers"
resources = "cpus:4;mem:8192"
max = 10
#pool
[pools.provider]
type = "local"
work_dir = "/var/lib/nodes"
#provider
"#;

#[test]
fn a_file_from_windows_is_read() {
    let fields = "idle_timeout = '1h30m'\nlost_timeout = '2d'\nattributes = 'rack:a;'";
    let spare = "[[spare]]\ncount = 2\ncpus = 1\nmem = 256\nconstraints = [['rack', 'IS', 'a']]";
    let text = format!("\u{feff}{}{spare}", POOL.replace("#pool", fields));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text.replace('\n', "\r\n")).unwrap();
    let machine::Config { pools, spare } = Config::read(file.path()).unwrap().machine;
    assert_eq!(pools[0].idle_timeout.as_secs(), 5400);
    assert_eq!(pools[0].lost_timeout.as_secs(), 2 * 86_400);
    assert_eq!(pools[0].fields.get("rack"), Some("a"));
    assert_eq!((spare[0].pending, spare[0].mem), (2, 256.0));
}

#[test]
fn numbers_may_be_quoted_or_have_a_zero_fraction() {
    let fields = "max = \"10\"\nmin = 2.0\nconsolidate_below = '0.25'";
    let config = Config::parse(&POOL.replace("max = 10", fields)).unwrap();
    let pool = &config.machine.pools[0];
    assert_eq!((pool.min, pool.max, pool.consolidate_below), (2, 10, 0.25));
}

#[test]
fn only_nodes_that_share_hosts_divide_their_ports() {
    let pools = [
        POOL.to_owned(),
        POOL.replace("workers", "b"),
        POOL.replace("workers", "c")
            .replace("8192", "8192;ports:[100-204]"),
        POOL.replace("workers", "d")
            .replace("local", "slurm")
            .replace("#provider", "sbatch_flags = ['--exclusive']"),
    ];
    let pools = Config::parse(&pools.concat()).unwrap().machine.pools;
    let ports: Vec<_> = pools.iter().map(|it| it.resources.ports[0]).collect();
    let expected = [(21000, 21099), (22000, 22099), (100, 109), (31000, 32000)];
    assert_eq!(ports, expected);
}

#[test]
fn errors_name_the_field_and_the_remedy() {
    let spare = "[[spare]]\ncount = 1\ncpus = 1\n";
    let local = "type = \"local\"\nwork_dir = \"/var/lib/nodes\"";
    #[rustfmt::skip]
    let cases = [
        (POOL, "", "add at least one [[pools]]"),
        ("#provider", POOL, "two pools have the name \"workers\""),
        ("#pool", "idle = '1m'", "unknown field `idle`, expected one of"),
        ("#provider", "min = 1", "unknown field `min`"),
        ("max = 10", "max =\u{a0}10", "line 5: replace the no-break space"),
        ("name = ", "name\u{a0}= ", "line 3: replace the no-break space"),
        ("name = ", "name =\u{a0}", "line 3: replace the no-break space"),
        ("[[pools]]", "```toml\n[[pools]]", "line 2: remove the Markdown code fence"),
        ("max = 10", "max = 'ten'", "expected a number"),
        ("max = 10", "max = 1.5", "expected a whole number"),
        ("max = 10", "", "missing field `max`"),
        ("max = 10", "max = 20000", "a range of at least 20000"),
        ("#pool", "min = 11", "min is 11, but max is 10"),
        ("workers", "../Up", "name: use up to 40 lowercase"),
        ("cpus:4;", "cpu:4;", "resources: a positive amount of cpus"),
        ("mem:8192", "mem:0", "resources: a positive amount of mem"),
        ("mem:8192", "mem:8G", "mem:8G"),
        ("8192", "8192;gpus:0.5", "gpus must be a whole number"),
        ("8192", "8192;ports:[1-70000]", "at most 65535"),
        ("8192", "8192;ports:[1-20,30-50]", "one unreserved range"),
        ("#pool", "attributes = 'rack'", "attributes: "),
        ("#pool", "attributes = 'autoscaler_node:a'", "remove autoscaler_node"),
        ("#pool", "zone = 'a'", "region and zone: set both"),
        ("#pool", "backoff = 60", "backoff = 60"),
        ("#pool", "backoff = '60'", "such as \"90s\""),
        ("#pool", "backoff = '-1m'", "a positive duration"),
        ("#pool", "backoff = '0s'", "a positive duration"),
        ("#pool", "consolidate_below = 50", "consolidate_below: expected a fraction"),
        ("#pool", "parallelism = 0", "parallelism: expected at least 1"),
        ("local", "aws", "expected one of `command`, `local`, `slurm`"),
        ("/var/lib/", "", "provider: work_dir: expected the absolute path"),
        ("#provider", "partition = 'a'", "partition does not apply"),
        ("#provider", "agent_flags = ['--resources=a']", "remove --resources"),
        ("#provider", "agent_flags = ['--ip', 'a']", "write \"a\" as --NAME"),
        (local, "type = 'command'\ncreate = []", "provider: create: expected a command"),
        ("\"local\"", "'slurm'\ntime = '12:00:00'", "such as \"90s\""),
        ("\"local\"", "'slurm'\nsbatch_flags = ['--time=5']", "remove --time"),
        ("#provider", &format!("{spare}mem = nan"), "spare[0]: mem: expected a number"),
        ("#provider", &format!("{spare}mem = 1\nrole = 'a b'"), "spare[0]: role: "),
        ("#provider", &format!("{spare}mem = 1\nconstraints = [['a', 'NEAR']]"), "constraints[0]: unknown"),
    ];
    for (old, new, expected) in cases {
        let error = Config::parse(&POOL.replace(old, new)).expect_err(new);
        let error = format!("{error:#}");
        assert!(error.contains(expected), "{new}: {error}");
    }
}
