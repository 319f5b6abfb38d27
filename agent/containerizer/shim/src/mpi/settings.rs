//! The host files and variables that point MPICH (Hydra), Intel MPI and Open MPI at the launcher.

use super::variable;
use std::{
    collections::BTreeMap, env, ffi::OsString, fs, io, net::Ipv4Addr, path::Path, process::Command,
};

/// Returns the name by which `mpiexec` knows a member. With real addresses, it would merge the members
/// of one host. It would look up other names in DNS, so the index is written as an address: `0.0.0.1`.
pub fn host_name(index: u32) -> String {
    match index {
        0 => "localhost".to_owned(),
        _ => Ipv4Addr::from(index).to_string(),
    }
}

/// Writes the host files into `dir`, and sets the variables that the task has not set itself.
pub fn configure(command: &mut Command, dir: &Path, launcher: &Path) -> io::Result<()> {
    let mpich_hosts = write_hosts(&dir.join("mpich-hosts"), ":", false)?;
    // Open MPI needs a host name for each member, which an agent without privileges cannot give.
    let merges = variable("TEPUI_MPI_SHARES_HOST_NAME")?;
    let open_mpi_hosts = write_hosts(&dir.join("openmpi-hosts"), " slots=", merges)?;
    let launcher = launcher.display().to_string();
    // Open MPI checks in every member that the first word exists.
    let rsh = format!("/usr/bin/env {launcher} mpi rsh");
    let variables = [
        ("TEPUI_MPI_RSH", rsh.as_str()),
        // Open MPI 5 does not start without it.
        ("HOME", &variable::<String>("MESOS_SANDBOX")?),
        // This transport fails between the PID namespaces of two members.
        ("UCX_TLS", "^sysv"),
        ("HYDRA_HOST_FILE", &mpich_hosts),
        ("HYDRA_LAUNCHER", "rsh"),
        ("HYDRA_LAUNCHER_EXEC", &launcher),
        ("HYDRA_LAUNCHER_EXTRA_ARGS", "mpi rsh"),
        ("HYDRA_HOSTNAME_PROPAGATION", "0"),
        // Member 0's variables would replace those of the others.
        ("HYDRA_ENV", "none"),
        // Intel MPI reads Hydra's variables, but neither its arguments nor the slots in its host file.
        ("I_MPI_HYDRA_BOOTSTRAP_EXEC_EXTRA_ARGS", "mpi rsh"),
        ("I_MPI_PERHOST", &variable::<String>("TEPUI_MPI_SLOTS")?),
        ("OMPI_ALLOW_RUN_AS_ROOT", "1"),
        ("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", "1"),
        // Open MPI 4. With binding, all tasks on a host would choose its first cores.
        ("OMPI_MCA_orte_default_hostfile", &open_mpi_hosts),
        ("OMPI_MCA_plm_rsh_agent", &rsh),
        ("OMPI_MCA_plm_rsh_no_tree_spawn", "1"),
        ("OMPI_MCA_hwloc_base_binding_policy", "none"),
        // Open MPI 5.
        ("PRTE_MCA_prte_default_hostfile", &open_mpi_hosts),
        ("PRTE_MCA_plm_ssh_agent", &rsh),
        ("PRTE_MCA_plm_ssh_no_tree_spawn", "1"),
        ("PRTE_MCA_hwloc_default_binding_policy", "none"),
    ];
    command.envs(
        variables
            .into_iter()
            .filter(|it| env::var_os(it.0).is_none()),
    );
    // Open MPI refuses a list to include beside one to exclude.
    let words = env::vars_os().map(|(name, _)| name).chain(env::args_os());
    let mut words = words.map(|word| word.to_string_lossy().into_owned());
    if !words.any(|word| word.contains("btl_tcp_if_"))
        && let Some(subnets) = super::interfaces::subnets(&variable::<String>("TEPUI_TASK_HOSTS")?)
    {
        command.env("OMPI_MCA_btl_tcp_if_include", subnets);
    }
    Ok(())
}

/// Writes a host file and returns its path. With `merges`, the first member on each host gets the
/// slots of all.
fn write_hosts(path: &Path, separator: &str, merges: bool) -> io::Result<String> {
    let slots: u16 = variable("TEPUI_MPI_SLOTS")?;
    let hosts: String = variable("TEPUI_TASK_HOSTS")?;
    let (mut firsts, mut totals) = (BTreeMap::new(), BTreeMap::new());
    for (index, host) in (0..).zip(hosts.split(',')) {
        let (address, _) = host.rsplit_once(':').unwrap_or_default();
        let first = *firsts.entry(address).or_insert(index);
        *totals
            .entry(if merges { first } else { index })
            .or_insert(0) += u32::from(slots);
    }
    let line = |(index, slots)| format!("{}{separator}{slots}\n", host_name(index));
    fs::write(path, String::from_iter(totals.into_iter().map(line)))?;
    Ok(path.display().to_string())
}

/// Makes Hydra's proxy connect back to the host of `own`, an `address:port`. It is given member 0's
/// host name, which other hosts may be unable to resolve.
pub fn use_own_address(words: &mut [OsString], own: &str) {
    let Some((address, _)) = own.rsplit_once(':').filter(|_| !own.starts_with('[')) else {
        return;
    };
    if let Some(word) = value_of(words, "--control-port")
        && let Some((_, port)) = word.to_str().and_then(|text| text.rsplit_once(':'))
    {
        *word = format!("{address}:{port}").into();
    }
    // Intel MPI's proxy has its port in another option.
    if let Some(word) = value_of(words, "--upstream-host") {
        *word = address.into();
    }
}

fn value_of<'a>(words: &'a mut [OsString], option: &str) -> Option<&'a mut OsString> {
    words.iter_mut().skip_while(|word| *word != option).nth(1)
}
