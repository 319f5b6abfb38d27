//! Enters the namespaces of a running task, for checks and sessions.
//!
//! A command there sees the task's filesystem, where the task controls every path, through volumes
//! or a user namespace of its own. Any file that is opened with the shim's privileges must
//! therefore be opened before [`TaskNamespaces::enter`].

use crate::{
    child::{self, file_id},
    protocol::ShimSpec,
    sys,
    user_namespace::UserNamespace,
};
use std::{
    fs::File,
    io::{self, Read as _},
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
};

/// Open handles to the namespaces of a task's process.
pub struct TaskNamespaces {
    pid_ns: File,
    /// The other namespaces, with their `CLONE_*` types.
    others: Vec<(File, libc::c_int)>,
    /// The task's cgroup namespace, if it has its own.
    cgroup_ns: Option<File>,
    /// The user namespace that the task was started in. [`child::exec_task`] enters it.
    pub user_ns: Option<UserNamespace>,
    /// Whether the task may have replaced files or names that privileged programs trust. Commands
    /// then run with `no_new_privs`.
    pub is_untrusted: bool,
}

impl TaskNamespaces {
    /// Opens the namespaces of the process that the spec names, if any.
    pub fn of(spec: &ShimSpec<'_>) -> Result<Option<TaskNamespaces>, String> {
        let open = |pid| {
            TaskNamespaces::open(pid, spec)
                .map_err(|error| format!("cannot enter the namespaces of process {pid}: {error}"))
        };
        spec.join_pid.map(open).transpose()
    }

    fn open(pid: u32, spec: &ShimSpec<'_>) -> io::Result<TaskNamespaces> {
        let open = |name: &str| File::open(format!("/proc/{pid}/{name}"));
        let mut others = vec![(open("ns/mnt")?, libc::CLONE_NEWNS)];
        for (name, kind) in [
            ("ns/net", libc::CLONE_NEWNET),
            ("ns/uts", libc::CLONE_NEWUTS),
            ("ns/ipc", libc::CLONE_NEWIPC),
        ] {
            // Most tasks share these with the agent, which may lack the right to enter its own.
            let namespace = open(name)?;
            if file_id(&namespace)? != file_id(&File::open(format!("/proc/self/{name}"))?)? {
                others.push((namespace, kind));
            }
        }
        // Kernels before 4.6 have no such file.
        let own_cgroup_ns = File::open("/proc/self/ns/cgroup")
            .and_then(|it| file_id(&it))
            .ok();
        let cgroup_ns = open("ns/cgroup")
            .ok()
            .filter(|it| file_id(it).ok() != own_cgroup_ns);
        let mut status = String::new();
        open("status")?.read_to_string(&mut status)?;
        let mut is_untrusted = status.contains("\nNoNewPrivs:\t1\n");
        for (namespace, _) in &others {
            is_untrusted |= !is_owned_by_own_user_ns(namespace)?;
        }
        let user_ns = spec.id_map.map(|_| UserNamespace::of_process(pid));
        let namespaces = TaskNamespaces {
            user_ns: user_ns.transpose()?,
            pid_ns: open("ns/pid")?,
            others,
            cgroup_ns,
            is_untrusted,
        };
        // Checked last, to prove that all files above belong to the intended process and the pid
        // has not been reused.
        let start_time = spec.join_start_time;
        if start_time.is_none_or(|it| sys::start_time(pid as libc::pid_t) == Some(it)) {
            Ok(namespaces)
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// Puts the future children of this process into the task's pid namespace.
    pub fn enter_pid_namespace(&self) -> Result<(), (String, io::Error)> {
        sys::setns(&self.pid_ns, libc::CLONE_NEWPID).map_err(enter_error)
    }

    /// Enters the task's cgroup namespace. Must follow joining its cgroups, which the kernel may
    /// refuse to a process that is in the namespace but outside them.
    pub fn enter_cgroup_namespace(&self) -> Result<(), (String, io::Error)> {
        let enter = |it| sys::setns(it, libc::CLONE_NEWCGROUP).map_err(enter_error);
        self.cgroup_ns.as_ref().map_or(Ok(()), enter)
    }

    /// Enters the other namespaces. The working directory becomes the root of the mount namespace.
    pub fn enter(&self) -> Result<(), (String, io::Error)> {
        for (namespace, kind) in &self.others {
            sys::setns(namespace, *kind).map_err(enter_error)?;
        }
        if self.is_untrusted {
            child::set_no_new_privs().map_err(enter_error)
        } else {
            Ok(())
        }
    }
}

fn enter_error(error: io::Error) -> (String, io::Error) {
    ("cannot enter the namespaces of the task".into(), error)
}

/// The ioctl that returns the user namespace owning a namespace; missing from the `libc` crate.
const NS_GET_USERNS: libc::Ioctl = 0xb701;

/// Returns whether a namespace is owned by the shim's user namespace. A task that is root in its
/// own user namespace can mount anything in the namespaces that it owns.
fn is_owned_by_own_user_ns(namespace: &File) -> io::Result<bool> {
    // SAFETY: the descriptor is open, and the returned one has no other owner.
    let owner = unsafe {
        let owner = libc::ioctl(namespace.as_raw_fd(), NS_GET_USERNS);
        match sys::check_errno(owner) {
            Ok(owner) => OwnedFd::from_raw_fd(owner),
            // The owner is neither this user namespace nor a descendant, or the kernel is older
            // than 4.9.
            Err(_) => return Ok(false),
        }
    };
    Ok(file_id(&owner)? == file_id(&File::open("/proc/self/ns/user")?)?)
}
