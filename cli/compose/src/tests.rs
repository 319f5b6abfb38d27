//! Whole translations.

use crate::{
    deployed::{self, DataConflict},
    *,
};
use serde_json::json;

/// Local files by path. A directory is a prefix of them, and a name that ends in a slash is an empty one.
struct Files<'a>(&'a [(&'a str, &'a str)]);

impl Workspace for Files<'_> {
    fn read(&self, path: &str) -> core::result::Result<Local, ReadError> {
        let path = path.trim_start_matches("./");
        let file = |text: &str| LocalFile {
            bytes: text.into(),
            is_executable: false,
        };
        if let Some((_, text)) = self.0.iter().find(|(name, _)| *name == path) {
            return Ok(Local::File(file(text)));
        }
        let below = self.0.iter().filter_map(|(name, text)| {
            Some((
                name.strip_prefix(path)?.strip_prefix('/')?.to_owned(),
                file(text),
            ))
        });
        let mut below: BTreeMap<_, _> = below.collect();
        let is_directory = !below.is_empty();
        below.remove("");
        Ok(if is_directory {
            Local::Directory(below)
        } else {
            Local::Absent
        })
    }
}

fn settings() -> Settings {
    Settings {
        directory_name: "My_Blog".to_owned(),
        ..Settings::default()
    }
}

fn run(
    texts: &[&str],
    files: &[(&str, &str)],
    settings: &Settings,
) -> std::result::Result<Project, String> {
    let file = |(index, text): (usize, &&str)| File {
        name: format!("{index}.yaml"),
        documents: tepui_spec_file::parse_documents(text.as_bytes()).unwrap(),
    };
    let texts: Vec<File> = texts.iter().enumerate().map(file).collect();
    translate(&texts, settings, &Files(files)).map_err(|errors| lines(&errors))
}

fn lines(problems: &[Problem]) -> String {
    problems
        .iter()
        .map(|problem| format!("{problem}\n"))
        .collect()
}

/// Translates a project whose service `web` has these keys.
fn web(keys: &str, files: &[(&str, &str)]) -> std::result::Result<Project, String> {
    run(
        &[&format!(
            "volumes: {{data: }}\nservices:\n  web: {{image: nginx, {keys}}}"
        )],
        files,
        &settings(),
    )
}

fn app(keys: &str, files: &[(&str, &str)]) -> Value {
    web(keys, files).unwrap().apps.remove(0)
}

fn parameters(app: &Value) -> Vec<String> {
    let all = app["container"]["docker"]["parameters"]
        .as_array()
        .unwrap()
        .iter();
    all.map(|one| {
        format!(
            "{} {}",
            one["key"].as_str().unwrap(),
            one["value"].as_str().unwrap()
        )
    })
    .collect()
}

#[test]
fn a_project_becomes_a_group_on_its_own_network() {
    let text = "
x-base: &base {restart: always}
services:
  My_Web:
    <<: *base
    image: nginx
    container_name: front
    ports: ['80:80', '8443:443']
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
  migrate: {image: app, command: migrate --to 'v 2'}
  db:
    image: postgres
    healthcheck: {test: [CMD, psql, -c, select 'a'], interval: 1m30s, retries: 5}
    secrets: [password]
secrets: {password: {file: password.txt}}";
    let routes = "services: {My_Web: {x-tepui: {routes: [{host: blog.example.org, https: yes}]}}}";
    let settings = Settings {
        team: Some("shop".to_owned()),
        ..settings()
    };
    let project = run(&[text, routes], &[("password.txt", "secret")], &settings).unwrap();
    assert_eq!(lines(&project.warnings), "");
    let [web, migrate, db] = &project.apps[..] else {
        panic!("expected three apps")
    };
    let expected = json!({
        "id": "/shop/my-blog/my-web",
        "container": {"type": "DOCKER", "docker": {"image": "nginx"}, "portMappings": [
            {"containerPort": 80, "protocol": "tcp"},
            {"containerPort": 443, "protocol": "tcp", "servicePort": 8443},
        ]},
        "networks": [{"mode": "container", "name": "shop.my-blog.compose", "labels": {"tepui.automatic": "true"}}],
        "labels": {"COMPOSE_PROJECT": "/shop/my-blog", "HAPROXY_1_GROUP": "external", "TEPUI_DNS_ALIASES": "front,my_web"},
        "cpus": 0.1, "mem": 128.0, "resourceLimits": {"cpus": "unlimited", "mem": "unlimited"},
        "taskKillGracePeriodSeconds": 10,
        "dependencies": ["/shop/my-blog/db", "/shop/my-blog/migrate"],
        "routes": [{"host": "blog.example.org", "https": true}],
    });
    assert_eq!(*web, expected);
    assert_eq!(
        json!([migrate["instances"], migrate["preDeploy"], migrate["args"]]),
        json!([0, {}, ["migrate", "--to", "v 2"]])
    );
    assert_eq!(
        db["healthChecks"][0]["command"]["value"],
        r"psql -c 'select '\''a'\'''"
    );
    assert_eq!(db["healthChecks"][0]["intervalSeconds"], 90);
    assert_eq!(
        db["container"]["volumes"],
        json!([{"containerPath": "/run/secrets/password", "secret": "password"}])
    );
    assert_eq!(project.secrets["shop/my-blog/password"], b"secret");
}

#[test]
fn variables_come_from_the_shell_before_the_file() {
    let mut settings = settings();
    settings.environment = [("SHELL_WINS", "shell"), ("EMPTY", "")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    let file = "\u{feff}SHELL_WINS=file\r\nexport PLAIN = a b # comment\nHASH=a#b\nSINGLE='$PLAIN \\n'\n\
                DOUBLE=\"$PLAIN\\t\\$x \\\"q\\\"\" # comment\nLINES=\"a\nb\"\n";
    for (template, expected) in [
        ("$SHELL_WINS/${PLAIN}/$HASH", "shell/a b/a#b"),
        ("$SINGLE|$DOUBLE|$LINES", "$PLAIN \\n|a b\t$x \"q\"|a\nb"),
        (
            "${EMPTY:-a}${EMPTY-b}${UNSET-c}${EMPTY:+d}${EMPTY+e}",
            "ace",
        ),
        ("${UNSET:-${ALSO_UNSET:-{x}}}!", "{x}!"),
        ("$$PLAIN $$$PLAIN $(x) $1 $", "$PLAIN $a b $(x) $1 $"),
        ("$COMPOSE_PROJECT_NAME", "my-blog"),
    ] {
        let text =
            format!("services: {{web: {{image: nginx, environment: {{VALUE: '{template}'}}}}}}");
        let project = run(&[&text], &[(".env", file)], &settings).unwrap();
        assert_eq!(project.apps[0]["env"]["VALUE"], expected, "{template}");
    }
}

#[test]
fn later_files_override_by_key_and_by_target() {
    let first = "services: {web: {image: a, command: [x, y], environment: [A=1, B=2], env_file: one.env, cap_add: [CHOWN],
        volumes: ['/a:/data:ro']}, debug: {image: a, profiles: [debug]}}";
    let second = "services: {web: {image: b, command: [z], environment: {B: 3, GONE: }, cap_add: [KILL, CHOWN], volumes: ['/b:/data:ro']}}";
    let files = [("one.env", "A=0\nC=4\nGONE=5")];
    let project = run(&[first, second], &files, &settings()).unwrap();
    let [web] = &project.apps[..] else {
        panic!("expected one app")
    };
    assert_eq!(
        json!([web["container"]["docker"]["image"], web["args"], web["env"]]),
        json!(["b", ["z"], {"A": "1", "B": "3", "C": "4"}])
    );
    assert_eq!(parameters(web), ["cap-add CHOWN", "cap-add KILL"]);
    assert_eq!(
        web["container"]["volumes"],
        json!([{"containerPath": "/data", "hostPath": "/b", "mode": "RO"}])
    );
    let debugging = Settings {
        profiles: vec!["debug".to_owned()],
        ..settings()
    };
    assert_eq!(run(&[first], &files, &debugging).unwrap().apps.len(), 2);
}

#[test]
fn limits_and_entry_points_keep_their_meaning() {
    let limited = app(
        "mem_limit: 64m, deploy: {replicas: 3, resources: {limits: {cpus: '1.5'}}}",
        &[],
    );
    assert_eq!(
        json!([
            limited["instances"],
            limited["mem"],
            limited["resourceLimits"]
        ]),
        json!([3, 64.0, {"cpus": 1.5, "mem": 64.0}])
    );
    for (keys, program, arguments) in [
        (
            "entrypoint: sh -c, command: [a b]",
            "sh",
            json!(["-c", "a b"]),
        ),
        ("entrypoint: [''], command: run it", "run", json!(["it"])),
    ] {
        let app = app(keys, &[]);
        assert_eq!(
            (parameters(&app), &app["args"]),
            (vec![format!("entrypoint {program}")], &arguments)
        );
    }
}

#[test]
fn the_plan_says_what_each_mount_became() {
    let mounts = "volumes: ['data:/named', './absent:/absent', './empty:/empty', './conf:/conf:ro', /conf/cache, /anonymous,
        '/srv/media/:/media', '/etc/localtime:/etc/localtime', {type: tmpfs, target: /tmp}]";
    let project = web(
        mounts,
        &[("empty/.gitkeep", ""), ("conf/sub/a.conf", "text")],
    )
    .unwrap();
    let expected = [
        "web: /absent is a persistent volume of 1024 MB, for ./absent",
        "web: /anonymous is a persistent volume of 1024 MB, for an anonymous volume",
        "web: /conf is a copy of ./conf",
        "web: /conf/cache keeps the image's files",
        "web: /empty is a persistent volume of 1024 MB, for ./empty",
        "web: /etc/localtime is /etc/localtime of whichever host runs it",
        "web: /media is the host's /srv/media, so the service stays on the host where it first runs",
        "web: /named is a persistent volume of 1024 MB, for the volume data",
        "web: /tmp is in memory",
    ];
    assert_eq!(project.notes, expected);
    let app = &project.apps[0];
    assert_eq!(
        app["files"],
        json!([{"path": "/conf/sub/a.conf", "content": "text"}])
    );
    assert_eq!(
        app["container"]["volumes"]
            .as_array()
            .unwrap()
            .last()
            .unwrap()["containerPath"],
        "stays-on-host"
    );
}

#[test]
fn gpus_are_counted_and_all_means_one() {
    let reserved = "deploy: {resources: {reservations: {devices: \
                    [{driver: nvidia, count: 2, capabilities: [gpu]}]}}}";
    assert_eq!(app(reserved, &[])["gpus"], 2);
    let project = web("gpus: all", &[]).unwrap();
    assert_eq!(project.apps[0]["gpus"], 1);
    assert!(lines(&project.warnings).contains("gets one GPU"));
}

#[test]
fn what_cannot_work_is_refused_with_its_line_and_the_alternative() {
    let files = [("db/base", "\0binary"), ("empty.json", "")];
    for (keys, expected) in [
        (
            "enviroment: {}",
            "0.yaml: line 3: services.web.enviroment: unknown key; did you mean \"environment\"?",
        ),
        ("x-tepui: {rutes: []}", "did you mean \"routes\"?"),
        (
            "volumes: ['./db:/data']",
            "cannot send ./db/base along: it is not UTF-8 text",
        ),
        (
            "volumes: ['./empty.json:/a.json']",
            "mount the directory that holds it",
        ),
        (
            "volumes: ['./a.conf:/a.conf:ro']",
            "./a.conf does not exist",
        ),
        (
            "volumes: ['other:/data']",
            "define \"other\" under the top-level key volumes",
        ),
        ("volumes: [':/data']", "is a variable empty?"),
        ("volumes: ['data:/data'], scale: 2", "x-tepui.stateful"),
        ("command: a && b", "write [sh, -c, COMMAND]"),
        ("environment: ['A = b']", "without a space"),
        ("ports: ['80-81:90-92']", "differ in length"),
        ("ports: [99999]", "from 1 to 65535"),
        ("mem_limit: 512", "such as 512m"),
        ("gpus: [{device_ids: ['0']}]", "give a count instead"),
        ("stop_grace_period: 10", "a time with units"),
        ("network_mode: 'service:vpn'", "as a pod"),
        ("depends_on: [db]", "no service \"db\" is enabled"),
        (
            "user: '${WHO:?say who}'",
            "set the variable WHO in your shell or in .env. say who",
        ),
        ("user: '${WHO'", "write $$ for a dollar sign"),
    ] {
        let errors = web(keys, &files).unwrap_err();
        assert!(
            errors.contains(expected) && errors.contains("line 3"),
            "{keys}: {errors}"
        );
    }
    let unnamed = run(&["services: {web: {build: .}}"], &[], &settings()).unwrap_err();
    assert!(
        unnamed.contains("docker compose build web && docker compose push web"),
        "{unnamed}"
    );
}

#[test]
fn what_has_no_effect_is_a_warning() {
    let keys = "restart: 'no', logging: {driver: none}, ports: ['80:80', '53:53/udp', '127.0.0.1:81:81'], hostname: $UNSET";
    let project = web(keys, &[]).unwrap();
    assert_eq!(project.warnings.len(), 6, "{}", lines(&project.warnings));
    assert_eq!(
        project.apps[0]["labels"],
        json!({"COMPOSE_PROJECT": "/my-blog"})
    );
}

#[test]
fn shared_data_needs_one_host() {
    let shared = |source: &str, mode: &str, more: &str| {
        let service = format!("{{image: a, volumes: ['{source}:/data:{mode}'], {more}}}");
        run(
            &[&format!(
                "volumes: {{data: }}\nservices: {{a: {service}, b: {service}}}"
            )],
            &[],
            &settings(),
        )
    };
    for source in ["data", "./data", "/srv/data"] {
        assert!(
            shared(source, "rw", "")
                .unwrap_err()
                .contains("a also mounts")
        );
    }
    shared("/srv/data", "ro", "").unwrap();
    shared("/var/run/docker.sock", "rw", "").unwrap();
    shared(
        "/srv/data",
        "rw",
        "x-tepui: {constraints: [[hostname, IS, node1]]}",
    )
    .unwrap();
}

#[test]
fn deployed_data_is_never_replaced_by_an_empty_volume() {
    let apps = |service: &str, mount: &str, host_paths_as_volumes: bool| {
        let text = format!(
            "volumes: {{data: }}\nservices: {{{service}: {{image: a, volumes: [{mount}], x-tepui: {{routes: [{{host: a, port: 1}}]}}}}}}"
        );
        run(
            &[&text],
            &[("full/file", "text")],
            &Settings {
                host_paths_as_volumes,
                ..settings()
            },
        )
        .unwrap()
        .apps
    };
    let (named, on_host) = (
        apps("db", "'data:/data'", false),
        apps("db", "'/srv/db:/data'", false),
    );
    let is_replaced = |new: &[Value], old: &[Value]| {
        matches!(
            deployed::check_data(new, old),
            Err(DataConflict::Replaced { .. })
        )
    };
    let is_held = |new: &[Value], old: &[Value]| {
        matches!(
            deployed::check_data(new, old),
            Err(DataConflict::HeldByOther { .. })
        )
    };
    assert!(
        deployed::check_data(&named, &named).is_ok()
            && deployed::check_data(&on_host, &on_host).is_ok()
    );
    assert!(is_replaced(&apps("db", "'./full:/data'", false), &named));
    assert!(is_replaced(&apps("db", "'data:/elsewhere'", false), &named));
    assert!(is_replaced(&apps("db", "'/srv/db:/data'", true), &on_host));
    assert!(is_held(&apps("postgres", "'data:/data'", false), &named));
    assert!(is_held(
        &apps("postgres", "'/srv/db:/data'", false),
        &on_host
    ));

    let stateless = apps("web", "", false);
    let [suspended] = &deployed::suspend_omitted(&[], &[named.clone(), stateless].concat())[..]
    else {
        panic!("expected one app")
    };
    assert_eq!(
        json!([suspended["id"], suspended["instances"], suspended["routes"]]),
        json!(["/my-blog/db", 0, null])
    );
    assert!(deployed::suspend_omitted(&named, &named).is_empty());
}

#[test]
fn expansions_are_bounded() {
    let doubling: String = (1..40)
        .map(|step| format!("V{step}=$V{0}$V{0}\n", step - 1))
        .collect();
    let errors = web("", &[(".env", &format!("V0=text\n{doubling}"))]).unwrap_err();
    assert!(
        errors.starts_with(".env: line ") && errors.contains("more than 16 MB"),
        "{errors}"
    );
    let nested = format!("user: '{}{}'", "${A:-".repeat(100), "}".repeat(100));
    assert!(web(&nested, &[]).unwrap_err().contains("nested more than"));
}

#[test]
fn a_port_that_is_not_available_becomes_a_free_one() {
    let published = |confinement| {
        let settings = Settings {
            confinement,
            ..settings()
        };
        let text = "services: {web: {image: a, ports: ['8080:1', '3000:2', '10080:3'],
            volumes: ['/etc/localtime:/etc/localtime:ro']}}";
        let project = run(&[text], &[], &settings).unwrap();
        let container = &project.apps[0]["container"];
        let ports = container["portMappings"].as_array().unwrap().iter();
        let ports = Vec::from_iter(ports.map(|port| port["servicePort"].as_u64().unwrap()));
        (
            ports,
            project.warnings.len(),
            container["volumes"].is_null(),
        )
    };
    assert_eq!(published(None), (vec![0, 3000, 10080], 1, false));
    let service_ports = 10_000..=20_000;
    let of_team = published(Some(Confinement { service_ports }));
    assert_eq!(of_team, (vec![0, 0, 10080], 3, true));
}

#[test]
fn a_route_leads_to_the_port_that_is_published_as_80() {
    let keys = "ports: ['2222:22', '80:3000'], x-tepui: {routes: [{host: a}, {host: b, port: 22}]}";
    let expected = json!([{"host": "a", "port": 3000}, {"host": "b", "port": 22}]);
    assert_eq!(app(keys, &[])["routes"], expected);
}

#[test]
fn a_local_directory_hides_the_images() {
    let app = app("volumes: ['./conf:/conf:ro']", &[("conf/a.conf", "text")]);
    let cover = json!({"containerPath": "/conf", "hostPath": "mount-1", "mode": "RW"});
    assert_eq!(app["container"]["volumes"], json!([cover]));
}

#[test]
fn a_deployed_service_gets_no_further_volume() {
    let refusal = |before: &str, after: &str| {
        let [before, after] =
            [before, after].map(|mounts| app(&format!("volumes: [{mounts}]"), &[]));
        deployed::check_data(&[after], &[before])
            .unwrap_err()
            .to_string()
    };
    let pinned = refusal("", "'/usr/share/appdata/vpn:/config'");
    assert!(pinned.contains("for /config; run `tepui"), "{pinned}");
    let second = refusal("'data:/data'", "'data:/data', /uploads");
    assert!(second.contains("for /uploads; save its data"), "{second}");
}
