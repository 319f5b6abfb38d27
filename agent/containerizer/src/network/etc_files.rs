//! The files that the containers of a network see in `/etc`.

use crate::dns::DnsSettings;
use std::{
    fs::{self, Permissions},
    io::{self, Read},
    net::IpAddr,
    os::unix::fs::PermissionsExt,
    path::Path,
};
use tepui_safe_fs::SafeDir;

/// Names of the files, in `/etc` and in a network's directory.
pub(crate) const ETC_FILES: [&str; 3] = ["resolv.conf", "hosts", "hostname"];

/// The host's resolver settings. The second file has the servers behind systemd-resolved.
const HOST_RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
/// Maximum number of bytes copied from a container's file.
const MAX_COPIED_BYTES: u64 = 1 << 20;

/// Writes the files of a CNI network. `dns` has the candidates for the DNS settings, best first.
/// `search` goes before their search domains.
pub(super) fn write(
    dir: &Path,
    hostname: &str,
    addresses: &[IpAddr],
    mut dns: Vec<DnsSettings>,
    search: Option<String>,
) -> io::Result<()> {
    let host_files = HOST_RESOLV_CONFS.iter().flat_map(fs::read_to_string);
    dns.extend(host_files.map(|it| DnsSettings::from_host_resolv_conf(&it)));
    let mut hosts = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned();
    hosts.extend(addresses.iter().map(|it| format!("{it}\t{hostname}\n")));
    let mut settings = DnsSettings::first_of(&dns);
    settings.search.splice(..0, search);
    let contents = [settings.to_resolv_conf(), hosts, format!("{hostname}\n")];
    let mut files = ETC_FILES.into_iter().zip(contents);
    files.try_for_each(|(name, content)| write_readable(&dir.join(name), content.as_bytes()))
}

/// Copies the files that the Docker engine has given to the container of process `pid`.
pub(super) fn copy_from_process(pid: u32, dir: &Path) -> io::Result<()> {
    let root = SafeDir::open(Path::new(&format!("/proc/{pid}/root")))?;
    for name in ETC_FILES {
        let mut content = Vec::new();
        let file = root.open_read(&Path::new("etc").join(name))?;
        file.take(MAX_COPIED_BYTES).read_to_end(&mut content)?;
        write_readable(&dir.join(name), &content)?;
    }
    Ok(())
}

/// Returns the host name in the files of `dir`.
pub(super) fn read_hostname(dir: &Path) -> io::Result<String> {
    Ok(fs::read_to_string(dir.join("hostname"))?.trim().to_owned())
}

fn write_readable(path: &Path, content: &[u8]) -> io::Result<()> {
    fs::write(path, content)?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}
