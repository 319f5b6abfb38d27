//! What a task and its image can reach.

use super::*;
use crate::common::cgroup2_mount;
use std::collections::BTreeSet;

/// Prints a line for each restriction that it meets.
const RESTRICTIONS: &str = r#"
grep -E '^(Cap(Prm|Eff|Bnd|Amb)|Seccomp):' /proc/self/status
awk '$5 ~ "^/(proc|sys)" && $5 !~ "/cgroup|/cpu" { print "mounted", $5; if ($6 ~ /^ro/) print "read-only", $5 }' /proc/self/mountinfo
for command in 'unshare -U true' 'unshare -m true' 'mount -t tmpfs a /tmp' 'mkdir /sys/fs/cgroup/a' 'ls /dev/kmsg'; do
    $command >/dev/null 2>&1 || echo "refused $command"
done
for dir in / /dev /dev/shm $MESOS_SANDBOX; do
    mknod $dir/log c 1 11 && { (: <$dir/log) || echo "no devices in $dir"; }
done
cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes
true"#;

#[tokio::test]
async fn task_has_every_restriction_of_a_docker_container() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "");
    let docker = env.spec(ContainerizerKind::Docker, "engine", RESTRICTIONS);
    let native = spec(&env, &image.0, RESTRICTIONS);
    let (docker, native) = (
        output(&mut env, &docker).await,
        output(&mut env, &native).await,
    );
    let [docker, native] = [&docker, &native].map(|it| BTreeSet::from_iter(it.lines()));
    assert!(docker.contains("no devices in /dev") && docker.contains("read-only /proc/sys"));
    assert!(docker.is_subset(&native), "{docker:#?}\n{native:#?}");

    let own_ipc = fs::read_link("/proc/self/ns/ipc").unwrap();
    let script = format!(
        "! ls /proc/1/root/ && ! chmod 666 /dev/null && ! chmod 666 /proc/self/fd/0 && \
         test $(readlink /proc/self/ns/ipc) != {own_ipc:?} && echo >/dev/null && ls /proc/self/fd"
    );
    let task = spec(&env, &image.0, &script);
    assert_eq!(output(&mut env, &task).await, "0\n1\n2\n3\n");
}

#[tokio::test]
async fn task_sees_only_its_own_cgroup_with_v2() {
    let mut env = with_archives().await;
    env.config.process.as_mut().unwrap().cgroups_hierarchy = Some(cgroup2_mount());
    env.restart().await;
    let image = BuiltImage::new(&env, "");
    let script =
        "cd /sys/fs/cgroup && grep -qx $$ cgroup.procs && ! mkdir a && grep ^0 /proc/$$/cgroup";
    let task = spec(&env, &image.0, script);
    assert_eq!(output(&mut env, &task).await, "0::/\n");
}

#[tokio::test]
async fn links_in_an_image_do_not_lead_to_the_host() {
    let mut env = with_archives().await;
    let host = env.work_dir.path().join("host");
    fs::create_dir(&host).unwrap();
    let through_proc = format!("/proc/1/root{}", host.display());
    let links = format!("ln -s {host:?} /direct; ln -s {through_proc} /proc-link; ln -s / /top");
    let image = BuiltImage::new(&env, &format!("RUN {links}\nWORKDIR /srv"));
    for path in ["/direct/new", "/proc-link/new", "/top"] {
        let mut task = spec(&env, &image.0, "true");
        task.volumes.push((host.clone(), path.into(), false));
        assert_refused(&mut env, &task, "cannot mount").await;
    }
    let task = spec(&env, &image.0, "sleep 600");
    let pid = env.launch(&task).await.pid;
    // The task could reach this file as `/proc/self/exe`.
    let shim = rustix::fs::statvfs(format!("/proc/{pid}/root/proc/1/exe")).unwrap();
    assert!(shim.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY));
    let command = wire::CommandInfo {
        value: Some("touch new; cd /; rm -r /srv; mv /proc-link /srv".into()),
        ..Default::default()
    };
    let check = || env.containerizer.exec(&task.container_id, &command, None);
    assert!(check().await.unwrap().is_success());
    let error = check().await.unwrap_err().to_string();
    assert!(error.contains("outside the image"), "{error}");
    assert_eq!(fs::read_dir(host).unwrap().count(), 0);
    env.containerizer.remove(&task.container_id).await.unwrap();
}

#[tokio::test]
async fn only_root_on_the_host_can_gain_privileges() {
    let mut env = with_archives().await;
    let image = BuiltImage::new(&env, "USER daemon");
    for (user, expected) in [("root", "0\n"), ("daemon", "1\n")] {
        let mut task = spec(
            &env,
            &image.0,
            "awk '/NoNewPrivs/ { print $2 }' /proc/self/status",
        );
        task.user = Some(user.into());
        assert_eq!(output(&mut env, &task).await, expected);
    }
}
