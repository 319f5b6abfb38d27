//! What ordinary images expect of a container of type `MESOS`: their own users, their root directory,
//! and their cgroups.

use super::*;

const ACCOUNTS: &str = "RUN echo app:x:70:71::/:/bin/sh >>/etc/passwd; \
    echo toor:x:0:0::/:/bin/sh >>/etc/passwd";

#[tokio::test]
async fn user_that_the_host_lacks_comes_from_the_image() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, ACCOUNTS);
    let script = "touch new volume/new && echo $(id -u; id -g)";
    for kind in [ContainerizerKind::Process, ContainerizerKind::Docker] {
        for (user, expected) in [("app", "70 71\n"), ("4321", "4321 0\n"), ("5:6", "5 6\n")] {
            let mut task = spec(&env, &image.0, script);
            let volume = env
                .work_dir
                .path()
                .join(format!("volume-{}", task.container_id));
            fs::create_dir(&volume).unwrap();
            task.volumes = vec![(volume, "volume".into(), false)];
            (task.kind, task.command.user) = (kind, Some(user.into()));
            assert_eq!(output(&mut env, &task).await, expected, "{kind:?} {user}");
        }
    }
    for (user, reason) in [
        ("absent", "use an account of the image"),
        ("toor", "is root"),
    ] {
        let mut task = spec(&env, &image.0, "true");
        task.command.user = Some(user.into());
        assert_refused(&mut env, &task, reason).await;
    }
}

#[tokio::test]
async fn sandbox_is_open_to_the_users_of_the_image_and_closed_to_those_of_the_host() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, ACCOUNTS);
    let task = spec(&env, &image.0, "su app -c 'cd $PWD && touch new && ls'");
    assert!(output(&mut env, &task).await.contains("new"));
    let reads = |user: &str| {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", user, "--regid", "70", "--clear-groups", "cat"]);
        let output = command.arg(task.sandbox.join("stdout")).output();
        output.unwrap().status.success()
    };
    assert!(!reads("70") && !reads("daemon"));

    // Another task of the same executor still reaches its own sandbox by its path.
    let mut process = env.spec(
        ContainerizerKind::Process,
        "sibling",
        "touch $MESOS_SANDBOX/new",
    );
    process.sandbox = task.sandbox.with_file_name(&process.container_id);
    process.user = Some("daemon".into());
    output(&mut env, &process).await;
    assert!(!reads("70"));
}

#[tokio::test]
async fn own_command_starts_where_its_files_are() {
    let mut env = with_archives().await;
    for (command, is_in_sandbox, expected) in [
        (r#"["./server"]"#, false, "/\n"),
        (r#"["sh", "server"]"#, false, "/\n"),
        ("exec ./server", false, "/\n"),
        (r#"["sh", "server"]"#, true, "/mnt/mesos/sandbox\n"),
        (r#"["pwd"]"#, false, "/mnt/mesos/sandbox\n"),
    ] {
        let steps =
            format!("RUN printf '#!/bin/sh\\npwd' >/server; chmod +x /server\nCMD {command}");
        let image = BuiltImage::new(&env, &steps);
        let mut task = spec(&env, &image.0, "");
        task.command.value = None;
        if is_in_sandbox {
            fs::create_dir_all(&task.sandbox).unwrap();
            fs::write(task.sandbox.join("server"), "pwd").unwrap();
        }
        assert_eq!(output(&mut env, &task).await, expected, "{command}");
    }
}

/// A JVM reads its memory limit only if it also finds the controller `cpuset`.
#[tokio::test]
async fn task_sees_the_cpuset_controller() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "");
    let script = "cd /sys/fs/cgroup; test -e cgroup.controllers || \
                  grep -c . cpuset/cpuset.cpus";
    let task = spec(&env, &image.0, script);
    output(&mut env, &task).await;
}
