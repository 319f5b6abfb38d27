//! A team's image in a user namespace: who it is inside and on the host, and what becomes of its data.

use super::*;
use crate::common::eventually;
use tepui_auth::teams::{ALL_ID_RANGES, unix_id, unix_user};
use tepui_containerizer::{SessionOutput, SessionRequest, WindowSize, docker::to_native_spec};

const FIRST_ID: u32 = *ALL_ID_RANGES.start();

const WITH_ACCOUNT: &str = "RUN echo app:x:70:71::/:/bin/sh >>/etc/passwd; \
    echo app:x:71: >>/etc/group; mkdir -p /home/app /old /replaced; touch /replaced/old; \
    echo own >/home/app/note; ln /home/app/note /home/app/link; \
    chown -R 70:71 /home/app; chmod 700 /home/app";

fn team_spec(env: &TestEnv, image: &BuiltImage, script: &str) -> ContainerSpec {
    let mut task = spec(env, &image.0, script);
    (task.user, task.first_id) = (Some(unix_user("shop")), Some(FIRST_ID));
    task
}

fn with_volume(mut task: ContainerSpec, dir: &Path) -> ContainerSpec {
    task.volumes = vec![(dir.join("volume"), "/var/lib/db".into(), false)];
    task
}

fn shell(script: &str) -> wire::CommandInfo {
    wire::CommandInfo {
        value: Some(script.into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn root_gives_its_volume_to_an_account_of_the_team() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_ACCOUNT);
    let dir = env.work_dir.path().to_owned();
    sh(&dir, "mkdir volume");
    let script = "set -e; id -u; stat -c %u:%g / /dev /var/lib /var/lib/db /run/key $MESOS_SANDBOX; \
        touch /var/lib/db/by-root; chown 70:71 /var/lib/db; \
        su app -c 'cat /run/key >/var/lib/db/by-app; touch $MESOS_SANDBOX/new; id -u'; \
        mount -t tmpfs none /tmp || echo no mounts; echo reopened >/dev/stdout";
    let mut task = with_volume(team_spec(&env, &image, script), &dir);
    container(&mut task).volumes.push(wire::Volume {
        container_path: "/run/key".into(),
        source: Some(wire::volume::Source {
            secret: Some(secret("hush")),
            ..Default::default()
        }),
        ..Default::default()
    });
    let expected = format!("0\n{}70\nno mounts\nreopened\n", "0:0\n".repeat(6));
    assert_eq!(output(&mut env, &task).await, expected);
    assert_eq!(read(dir.join("volume/by-app")), "hush");
    let (team, app) = (unix_id("shop"), FIRST_ID + 70);
    let owners = sh(&dir, "cd volume; stat -c %u . by-app by-root");
    assert_eq!(owners, format!("{app}\n{app}\n{team}\n"));
}

#[tokio::test]
async fn layers_have_their_owners_whether_they_are_shared_or_copied() {
    let mut env = with_archives().await;
    let changes = "RUN rm -r /old /replaced; mkdir /replaced; cp /bin/busybox /bin/setuid; \
        chown 70 /bin/setuid; chmod 4755 /bin/setuid";
    let image = BuiltImage::new(&env, &format!("{WITH_ACCOUNT}\n{changes}"));
    let script = "stat -c %u:%g:%a:%h /home/app/note /bin/setuid; ls /old /replaced/old; \
        su app -c 'echo changed >>/home/app/note; cat /home/app/note'";
    let expected = "70:71:644:2\n70:0:4755:1\nown\nchanged\n";
    let task = team_spec(&env, &image, script);
    assert_eq!(output(&mut env, &task).await, expected);
    let layers = stored(&env, "layers");

    env.config.images.as_mut().unwrap().may_map_layers = false;
    env.restart().await;
    for _ in 0..2 {
        let task = team_spec(&env, &image, script);
        assert_eq!(output(&mut env, &task).await, expected);
        prune(&env, std::slice::from_ref(&image.0)).await;
        assert_eq!(stored(&env, "layers"), 2 * layers, "needs Linux 5.19");
    }
    prune(&env, &[]).await;
    assert_eq!(stored(&env, "layers"), 0);
}

#[tokio::test]
async fn data_follows_a_task_into_the_namespace_and_back() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, &format!("{WITH_ACCOUNT}\nUSER app"));
    let (dir, team) = (env.work_dir.path().to_owned(), unix_id("shop"));
    let script = "cd /var/lib/db && echo more >>table/rows && stat -c %u table/rows table/link";
    // As the engine leaves it, and as a task that ran as the team's user does.
    for owner in [70, team] {
        let create = format!(
            "rm -rf volume outside; mkdir -p volume/table; cd volume; touch table/rows; \
             ln table/rows table/link; chown -R {owner}:{owner} .; chmod -R go= .; \
             touch ../outside; ln ../outside hard; ln -s ../outside soft"
        );
        sh(&dir, &create);
        let task = with_volume(team_spec(&env, &image, script), &dir);
        assert_eq!(output(&mut env, &task).await, "70\n70\n", "{owner}");
        assert_eq!(sh(&dir, "stat -c %u outside"), "0\n");
    }
    let mut task = with_volume(team_spec(&env, &image, script), &dir);
    task.first_id = None;
    assert_eq!(output(&mut env, &task).await, format!("{team}\n{team}\n"));
}

#[tokio::test]
async fn data_keeps_its_accounts_from_the_engine_to_a_namespace_and_to_the_hosts_root() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_ACCOUNT);
    let (dir, team) = (env.work_dir.path().to_owned(), unix_id("shop"));
    // The agent gives the top directory to the task's user before each launch.
    let create = format!("mkdir -p volume/table; chown 70:71 volume/table; chown {team} volume");
    sh(&dir, &create);
    let script = "stat -c %u:%g /var/lib/db/table";
    let task = with_volume(team_spec(&env, &image, script), &dir);
    assert_eq!(output(&mut env, &task).await, "70:71\n");

    let mut task = with_volume(team_spec(&env, &image, script), &dir);
    (task.first_id, task.user) = (None, None);
    assert_eq!(output(&mut env, &task).await, "70:71\n");
    assert_eq!(sh(&dir, "stat -c %u:%g volume/table"), "70:71\n");
}

#[tokio::test]
async fn checks_and_sessions_enter_the_namespace_after_a_restart() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_ACCOUNT);
    let script = "su app -c 'echo $$; exec sleep 600'; sleep 600";
    let task = team_spec(&env, &image, script);
    let (id, stdout) = (&task.container_id, task.sandbox.join("stdout"));
    env.launch(&task).await;
    eventually("the account runs", || read(&stdout).ends_with('\n')).await;
    env.restart().await;
    let recovered = env.containerizer.recover(std::slice::from_ref(id)).await;
    recovered.unwrap();

    let check = format!(
        "grep -w {} /proc/self/uid_map && kill -0 {}",
        FIRST_ID + 1,
        read(&stdout)
    );
    let exit = env.containerizer.exec(id, &shell(&check), None).await;
    assert!(exit.unwrap().is_success());
    let terminal = Some(WindowSize {
        rows: 9,
        columns: 9,
    });
    for (user, tty, expected) in [
        (None, None, "0 0\n"),
        (Some("root"), None, "0 0\n"),
        (Some("app"), terminal, "70 71\r\n"),
    ] {
        let mut command = shell("cat /home/app/note >/dev/null && echo $(id -u; id -g)");
        command.user = user.map(Into::into);
        let request = SessionRequest { command, tty };
        let mut session = env.containerizer.exec_session(id, request).await.unwrap();
        let mut text = Vec::new();
        while let Some(SessionOutput::Stdout(data) | SessionOutput::Stderr(data)) =
            session.output.recv().await
        {
            text.extend(data);
        }
        assert_eq!(String::from_utf8_lossy(&text), expected);
    }
    env.containerizer.remove(id).await.unwrap();
}

#[tokio::test]
async fn docker_parameters_name_the_ids_of_the_image() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, &format!("{WITH_ACCOUNT}\nVOLUME /home/app"));
    let script = "touch /home/app/new /run/new /own/new && echo $(id -u; id -G) $PWD; \
        stat -c %u:%g /run /own /srv; touch /new || echo read-only";
    let mut task = env.spec(ContainerizerKind::Docker, "parameters", script);
    (task.user, task.first_id) = (Some(unix_user("shop")), Some(FIRST_ID));
    let docker = container(&mut task).docker.get_or_insert_default();
    docker.image.clone_from(&image.0);
    for (key, value) in [
        ("user", "app"),
        ("group-add", "29"),
        ("workdir", "/srv"),
        ("read-only", "true"),
        ("tmpfs", "/run"),
        ("tmpfs", "/own:uid=70,gid=71,mode=700"),
    ] {
        let (key, value) = (key.to_owned(), value.to_owned());
        docker.parameters.push(wire::Parameter { key, value });
    }
    let task = to_native_spec(task, true).unwrap();
    let expected = "70 71 29 /srv\n0:0\n70:71\n0:0\nread-only\n";
    assert_eq!(output(&mut env, &task).await, expected);
}

#[tokio::test]
async fn users_that_cannot_be_mapped_are_refused() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "USER 100000");
    let task = team_spec(&env, &image, "true");
    assert_refused(&mut env, &task, "has an ID above 65535").await;
    for user in ["root", "absent"] {
        let mut task = team_spec(&env, &image, "true");
        task.user = Some(user.into());
        assert_refused(&mut env, &task, "an account of the host other than root").await;
    }
}
