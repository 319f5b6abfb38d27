//! An image's settings, and the features that its task shares with other process tasks.

use super::*;
use crate::common::eventually;
use tepui_containerizer::{Exit, SessionOutput, SessionRequest, WindowSize};

const WITH_USER: &str = "RUN echo app:x:70:71::/home/app:/bin/sh >>/etc/passwd; \
    echo staff:x:50:app >>/etc/group; mkdir /run /var; ln -s /run /var/run
ENV A=image FROM_AGENT=no
WORKDIR /srv
USER app";

fn shell(script: &str) -> wire::CommandInfo {
    wire::CommandInfo {
        value: Some(script.into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn settings_of_the_image_apply_unless_the_task_has_its_own() {
    let mut env = with_archives().await;
    let steps = format!("{WITH_USER}\nENTRYPOINT [\"echo\", \"a\"]\nCMD [\"b\"]");
    let image = BuiltImage::new(&env, &steps);
    let script = "touch $MESOS_SANDBOX/new && echo $(id -u; id -G) $HOME $PWD $A $FROM_AGENT";
    for (of_framework, of_command, expected) in [
        ("root", None, "70 71 50 65531 /home/app"),
        ("root", Some("root"), "0 0 /"),
        ("daemon", None, "1 1 /"),
    ] {
        let mut task = spec(&env, &image.0, script);
        (task.user, task.command.user) = (Some(of_framework.into()), of_command.map(Into::into));
        assert_eq!(
            output(&mut env, &task).await,
            format!("{expected} /srv image yes\n")
        );
    }
    for (value, arguments, expected) in [
        (None, "", "a b\n"),
        (None, "c d", "a c d\n"),
        (Some("echo"), "echo e", "e\n"),
    ] {
        let mut task = spec(&env, &image.0, "");
        (task.command.shell, task.command.value) = (Some(false), value.map(Into::into));
        task.command.arguments = arguments.split_whitespace().map(Into::into).collect();
        assert_eq!(output(&mut env, &task).await, expected);
    }
}

#[tokio::test]
async fn user_of_the_image_gets_its_volumes_and_secrets() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, WITH_USER);
    let script = "cat /run/secrets/key >/var/lib/db/key && cd $MESOS_SANDBOX && \
                  test -e shared/old && ! touch shared/new";
    let mut task = spec(&env, &image.0, script);
    let dir = env.work_dir.path().to_owned();
    sh(
        &dir,
        "mkdir -m 700 db; mkdir -m 777 shared; touch shared/old",
    );
    task.volumes = vec![
        (dir.join("db"), "/var/lib/db".into(), false),
        (dir.join("shared"), "shared".into(), true),
    ];
    container(&mut task).volumes.push(wire::Volume {
        container_path: "/var/run/secrets/key".into(),
        source: Some(wire::volume::Source {
            secret: Some(secret("hush")),
            ..Default::default()
        }),
        ..Default::default()
    });
    output(&mut env, &task).await;
    assert_eq!(read(dir.join("db/key")), "hush");
    assert_eq!(sh(&task.sandbox, "stat -c %u:%a ."), "0:770\n");
}

#[tokio::test]
async fn checks_sessions_and_the_stop_signal_work_after_a_restart() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, &format!("{WITH_USER}\nSTOPSIGNAL SIGUSR2"));
    let task = spec(
        &env,
        &image.0,
        "trap 'exit 7' USR2; echo up; sleep 600 & wait",
    );
    let id = &task.container_id;
    env.launch(&task).await;
    eventually("the trap is set", || {
        read(task.sandbox.join("stdout")) == "up\n"
    })
    .await;
    env.restart().await;
    env.containerizer
        .recover(std::slice::from_ref(id))
        .await
        .unwrap();
    prune(&env, &[]).await;
    assert_eq!(stored(&env, "layers"), 3);

    let check = shell("test $(id -u)$PWD$A = 70/srvimage && grep 'Seccomp:.2' /proc/self/status");
    assert!(
        env.containerizer
            .exec(id, &check, None)
            .await
            .unwrap()
            .is_success()
    );
    let terminal = Some(WindowSize {
        rows: 9,
        columns: 9,
    });
    for (user, tty, expected) in [(None, None, "70\n"), (Some("daemon"), terminal, "1\r\n")] {
        let mut command = shell("test $PWD$A = /srvimage && id -u");
        command.user = user.map(Into::into);
        let session = env
            .containerizer
            .exec_session(id, SessionRequest { command, tty });
        let (mut session, mut text) = (session.await.unwrap(), Vec::new());
        while let Some(SessionOutput::Stdout(data) | SessionOutput::Stderr(data)) =
            session.output.recv().await
        {
            text.extend(data);
        }
        assert_eq!(String::from_utf8_lossy(&text), expected);
    }

    // The task ends long before this, because `sleep` gets SIGTERM once the shell has exited.
    let grace = std::time::Duration::from_secs(600);
    env.containerizer.kill(id, Some(grace)).await.unwrap();
    assert_eq!(env.wait_exited().await.exit, Exit::Code(7));
    env.containerizer.remove(id).await.unwrap();
    prune(&env, std::slice::from_ref(&image.0)).await;
    assert_eq!(stored(&env, "layers"), 3);
    prune(&env, &[]).await;
    assert_eq!(
        ["layers", "images", "containers", "staging"].map(|it| stored(&env, it)),
        [0; 4]
    );
}

#[tokio::test]
async fn shared_memory_has_the_requested_size() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "");
    for mode in [None, Some(wire::linux_info::IpcMode::Private as i32)] {
        let mut task = spec(&env, &image.0, "grep /dev/shm /proc/mounts");
        let info = container(&mut task).linux_info.get_or_insert_default();
        (info.shm_size, info.ipc_mode) = (Some(100), mode);
        assert!(output(&mut env, &task).await.contains("size=102400k"));
    }
}
