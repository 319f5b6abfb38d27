//! Containers of type `DOCKER` without the engine, which must behave as they do with it.

use super::*;
use tepui_containerizer::docker::to_native_spec;

const WITH_USER: &str = "RUN echo app:x:70:71::/home/app:/bin/sh >>/etc/passwd; \
    echo staff:x:50:app >>/etc/group; echo audio:x:29: >>/etc/group
ENV A=image B=image
VOLUME /data
USER app";

/// Returns a task for the engine. Each parameter is `KEY=VALUE`.
fn docker_spec(env: &TestEnv, image: &str, script: &str, parameters: &[&str]) -> ContainerSpec {
    let id = uuid::Uuid::new_v4().to_string();
    let mut spec = env.spec(ContainerizerKind::Docker, &id, script);
    let docker = container(&mut spec).docker.get_or_insert_default();
    docker.image = image.into();
    for parameter in parameters {
        let (key, value) = parameter.split_once('=').unwrap();
        let (key, value) = (key.to_owned(), value.to_owned());
        docker.parameters.push(wire::Parameter { key, value });
    }
    spec
}

/// Runs a task with and without the engine, and returns the output of both.
async fn run_both(env: &mut TestEnv, build: impl Fn(&TestEnv) -> ContainerSpec) -> [String; 2] {
    let (in_engine, native) = (build(env), to_native_spec(build(env), false).unwrap());
    [output(env, &in_engine).await, output(env, &native).await]
}

#[tokio::test]
async fn parameters_have_the_meaning_that_the_engine_gives_them() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_USER);
    let dir = env.work_dir.path().to_owned();
    sh(
        &dir,
        "printf 'A=file\\nB=file\\n' >vars; mkdir from-host; echo mounted >from-host/note",
    );
    let env_file = format!("env-file={}/vars", dir.display());
    let volume = format!("volume={}/from-host:/in:ro", dir.display());
    let writable =
        "for dir in /data /run /bin; do touch $dir/new 2>/dev/null && echo $dir; done; :";
    let cases: [(&[&str], &str, &str); 11] = [
        (
            &[],
            "echo $(id -u; id -g) $PWD $HOME; ls -d /data",
            "70 71 / /home/app\n/data",
        ),
        (
            &["user=1001:staff", "workdir=/srv"],
            "echo $(id -u; id -g) $PWD",
            "1001 50 /srv",
        ),
        (
            &["user=root", "group-add=audio"],
            "id -G | grep -ow 29",
            "29",
        ),
        (&["env=A=own", &env_file], "echo $A $B", "own file"),
        (
            &[&volume],
            "cat /in/note; touch /in/new || echo refused",
            "mounted\nrefused",
        ),
        (
            &["user=0", "read-only=true", "tmpfs=/run:size=1m"],
            writable,
            "/data\n/run",
        ),
        (
            &[
                "user=0",
                "cap-drop=ALL",
                "cap-add=chown",
                "security-opt=no-new-privileges",
            ],
            "echo $(grep -e CapBnd -e NoNewPrivs /proc/self/status)",
            "CapBnd: 0000000000000001 NoNewPrivs: 1",
        ),
        (
            &["ulimit=nofile=100:200", "shm-size=10m"],
            "echo $(ulimit -Sn; ulimit -Hn; grep /dev/shm /proc/mounts | grep -o 'size=[^,]*k')",
            "100 200 size=10240k",
        ),
        (
            &["add-host=db:192.0.2.7"],
            "echo $(grep -w db /etc/hosts)",
            "192.0.2.7 db",
        ),
        (
            &["dns=192.0.2.53", "dns-search=example.org"],
            "grep -e ^nameserver -e ^search /etc/resolv.conf | sort",
            "nameserver 192.0.2.53\nsearch example.org",
        ),
        (
            &["hostname=web"],
            "echo $HOSTNAME $(hostname); readlink /etc/mtab",
            "web web\n/proc/mounts",
        ),
    ];
    for (parameters, script, expected) in cases {
        let outputs = run_both(&mut env, |env| {
            docker_spec(env, &image.0, script, parameters)
        });
        let outputs = outputs.await.map(|text| text.trim_end().to_owned());
        assert_eq!(outputs, [expected; 2], "{parameters:?}");
    }
}

#[tokio::test]
async fn command_follows_the_entry_point() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "ENTRYPOINT [\"echo\", \"a\"]\nCMD [\"b\"]");
    let cases: [(&[&str], &str, &str); 5] = [
        (&[], "", "a b\n"),
        (&[], "c d", "a c d\n"),
        (&["entrypoint=echo"], "", "\n"),
        (&["entrypoint=echo"], "c d", "c d\n"),
        (&["entrypoint="], "echo e", "e\n"),
    ];
    for (parameters, words, expected) in cases {
        let build = |env: &TestEnv| {
            let mut spec = docker_spec(env, &image.0, "", parameters);
            let mut words = words.split_whitespace().map(str::to_owned);
            (spec.command.shell, spec.command.value) = (Some(false), words.next());
            spec.command.arguments = words.collect();
            spec
        };
        let outputs = run_both(&mut env, build).await;
        assert_eq!(outputs, [expected; 2], "{parameters:?} {words}");
    }
}

#[tokio::test]
async fn host_user_only_owns_the_sandbox_unless_the_task_is_confined() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_USER);
    let script = "touch $MESOS_SANDBOX/new; echo $(id -u; grep NoNewPrivs /proc/self/status); \
                  touch /data/new";
    for (is_confined, expected) in [(false, "0 NoNewPrivs: 0\n"), (true, "1 NoNewPrivs: 1\n")] {
        let mut task = docker_spec(&env, &image.0, script, &["user=root"]);
        task.user = Some("daemon".into());
        let task = to_native_spec(task, is_confined).unwrap();
        assert_eq!(output(&mut env, &task).await, expected);
    }
}

#[tokio::test]
async fn settings_of_the_engine_are_refused_by_name() {
    let env = with_archives().await;
    for (parameter, expected) in [
        (
            "device=/dev/fuse",
            "parameter 'device' needs the Docker engine",
        ),
        ("cap-add=FLYING", "cap-add=\"FLYING\": expected"),
        ("shm-size=large", "shm-size=\"large\": expected"),
        ("sysctl=net.core.somaxconn=1", "sysctl needs the BRIDGE"),
    ] {
        let error = to_native_spec(docker_spec(&env, "a", "", &[parameter]), false).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
