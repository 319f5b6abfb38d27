//! Host information and statistics, for `/system/stats.json` and the metrics.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket},
    time::{SystemTime, UNIX_EPOCH},
};

fn read_or_empty(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Raises the soft open-file limit to the hard limit. Every client and agent needs a file
/// descriptor, and the usual 1024 are too few.
pub fn raise_open_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // On failure the previous limit stays in effect.
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the open-file limit (RLIMIT_NOFILE)");
        }
    }
}

/// Returns the soft open-file limit of this process.
pub(crate) fn open_file_limit() -> usize {
    use rustix::process::{Resource, getrlimit};
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |it| usize::try_from(it).unwrap_or(usize::MAX))
}

/// Returns the current time in seconds since the Unix epoch.
pub fn now() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0.0, |it| it.as_secs_f64())
}

/// Returns how many processes and threads the host has, and how many it can have.
pub fn threads() -> Option<(u64, u64)> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let load = read_or_empty("/proc/loadavg");
    let (_running, existing) = load.split(' ').nth(3)?.split_once('/')?;
    let pid_max = number(&read_or_empty("/proc/sys/kernel/pid_max"))?;
    let threads_max = number(&read_or_empty("/proc/sys/kernel/threads-max"))?;
    Some((number(existing)?, pid_max.min(threads_max)))
}

/// Returns the kernel's host name.
pub(crate) fn hostname() -> String {
    read_or_empty("/proc/sys/kernel/hostname").trim().to_owned()
}

/// Returns whether `name` is the kernel's host name or is listed in `/etc/hosts`. Does not query
/// DNS.
pub(crate) fn is_local_hostname(name: &str) -> bool {
    let (hosts, kernel_hostname) = (read_or_empty("/etc/hosts"), hostname());
    let aliases = hosts.lines().flat_map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        line.split_whitespace().skip(1)
    });
    let mut known = aliases.chain([kernel_hostname.as_str()]);
    known.any(|it| it.eq_ignore_ascii_case(name))
}

/// Returns whether `ip` is an address of this host, by trying to bind it.
pub fn is_local(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok()
}

/// Returns the local address at which `peers` (each `host:port`) can reach this host: the source
/// address of the route to the first remote peer, or loopback if all peers are local.
pub fn detect_own_ip(peers: &[String]) -> Option<IpAddr> {
    // Connecting a UDP socket selects a route without sending anything.
    let route = |peer: &String| {
        let addresses = peer.to_socket_addrs().ok()?;
        addresses.into_iter().find_map(|it| {
            let any: IpAddr = if it.is_ipv4() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            };
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect(it).ok()?;
            Some(stable_address(socket.local_addr().ok()?.ip()))
        })
    };
    let source_ips: Vec<IpAddr> = peers.iter().filter_map(route).collect();
    let non_loopback = source_ips.iter().find(|it| !it.is_loopback());
    non_loopback.or(source_ips.first()).copied()
}

/// Returns `address`, or the lasting address of its interface and subnet if it is a temporary one
/// (RFC 8981). The kernel prefers those as the source, and replaces them within days.
pub fn stable_address(address: IpAddr) -> IpAddr {
    let IpAddr::V6(own) = address else {
        return address;
    };
    replace_temporary(own, &read_or_empty("/proc/net/if_inet6")).map_or(address, IpAddr::V6)
}

/// A line of `/proc/net/if_inet6`.
struct Ipv6Entry<'a> {
    address: Ipv6Addr,
    flags: u32,
    interface: &'a str,
}

fn replace_temporary(address: Ipv6Addr, table: &str) -> Option<Ipv6Addr> {
    const TEMPORARY: u32 = 0x01;
    const DEPRECATED: u32 = 0x20;
    // Temporary addresses exist only in subnets of this size.
    const PREFIX_BITS: u32 = 64;
    let mut entries = table.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [address, _, _, _, flags, interface] = fields[..] else {
            return None;
        };
        Some(Ipv6Entry {
            address: u128::from_str_radix(address, 16).ok()?.into(),
            flags: u32::from_str_radix(flags, 16).ok()?,
            interface,
        })
    });
    let temporary = entries
        .clone()
        .find(|entry| entry.address == address && entry.flags & TEMPORARY != 0)?;
    let stable = entries.find(|entry| {
        entry.interface == temporary.interface
            && entry.flags & (TEMPORARY | DEPRECATED) == 0
            && (entry.address.to_bits() ^ address.to_bits()).leading_zeros() >= PREFIX_BITS
    })?;
    Some(stable.address)
}

/// Returns the host name to advertise when `--hostname` is not set.
///
/// This is the kernel's host name, unless that is empty, or the IP is advertised explicitly
/// (`is_advertised`) and the name does not resolve to it. Such a name is useless to clients, so
/// `advertised_ip` is returned instead.
pub fn default_hostname(advertised_ip: IpAddr, is_advertised: bool) -> String {
    let name = hostname();
    let resolves_to_ip = || {
        let addresses = (name.as_str(), 0).to_socket_addrs();
        addresses.is_ok_and(|mut addresses| addresses.any(|it| it.ip() == advertised_ip))
    };
    if name.is_empty() || is_advertised && !resolves_to_ip() {
        advertised_ip.to_string()
    } else {
        name
    }
}

/// Returns the 1, 5 and 15 minute load averages.
fn load_averages() -> [f64; 3] {
    let text = read_or_empty("/proc/loadavg");
    let mut numbers = text.split_whitespace().map(|it| it.parse().unwrap_or(0.0));
    [0; 3].map(|_| numbers.next().unwrap_or(0.0))
}

/// Returns total and free memory in bytes.
fn total_and_free_memory() -> (f64, f64) {
    let text = read_or_empty("/proc/meminfo");
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name));
        let kilobytes = line.and_then(|it| it.split_whitespace().nth(1)?.parse::<f64>().ok());
        kilobytes.unwrap_or(0.0) * 1024.0
    };
    (value("MemTotal:"), value("MemFree:"))
}

/// Returns the bytes of memory that are in use and not reclaimable (`MemTotal` minus
/// `MemAvailable`).
pub fn memory_used() -> Option<u64> {
    let text = read_or_empty("/proc/meminfo");
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    let kilobytes = value("MemTotal:")?.checked_sub(value("MemAvailable:")?)?;
    Some(kilobytes << 10)
}

/// CPU time since boot in clock ticks, summed over all CPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuTimes {
    busy: u64,
    total: u64,
    cpu_count: usize,
}

impl CpuTimes {
    /// Reads the current counters from `/proc/stat`, if available.
    pub fn now() -> Option<CpuTimes> {
        CpuTimes::parse(&read_or_empty("/proc/stat"))
    }

    fn parse(stat: &str) -> Option<CpuTimes> {
        let mut lines = stat.lines().take_while(|it| it.starts_with("cpu"));
        let numbers = lines.next()?.split_whitespace().skip(1);
        let numbers: Vec<u64> = numbers.map_while(|it| it.parse().ok()).collect();
        // Guest time is already included in `user` and `nice`.
        let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = numbers[..] else {
            return None;
        };
        // Steal time was used by other virtual machines, so it does not count as busy.
        let busy = user + nice + system + irq + softirq;
        Some(CpuTimes {
            busy,
            total: busy + idle + iowait + steal,
            cpu_count: lines.count(),
        })
    }

    /// Returns the average number of busy CPUs since `earlier`.
    pub fn busy_cpus_since(self, earlier: CpuTimes) -> Option<f64> {
        // Idle counters may decrease slightly.
        let busy = self.busy.checked_sub(earlier.busy)?;
        let total = self.total.checked_sub(earlier.total).filter(|it| *it > 0)?;
        Some((busy as f64 / total as f64).min(1.0) * self.cpu_count as f64)
    }
}

fn available_cpus() -> f64 {
    std::thread::available_parallelism().map_or(0.0, |it| it.get() as f64)
}

/// Adds the `system/` metrics to `metrics`.
pub fn export_metrics(metrics: &mut BTreeMap<String, f64>) {
    let [one, five, fifteen] = load_averages();
    let (total, free) = total_and_free_memory();
    for (name, value) in [
        ("system/cpus_total", available_cpus()),
        ("system/load_1min", one),
        ("system/load_5min", five),
        ("system/load_15min", fifteen),
        ("system/mem_total_bytes", total),
        ("system/mem_free_bytes", free),
    ] {
        metrics.insert(name.to_owned(), value);
    }
}

/// Returns the body of `/system/stats.json`.
pub fn stats_json() -> String {
    let [one, five, fifteen] = load_averages();
    let (total, free) = total_and_free_memory();
    format!(
        "{{\"avg_load_15min\":{fifteen:?},\"avg_load_1min\":{one:?},\"avg_load_5min\":{five:?},\
         \"cpus_total\":{},\"mem_free_bytes\":{},\"mem_total_bytes\":{}}}",
        available_cpus() as u64,
        free as u64,
        total as u64
    )
}

/// Disables transparent huge pages for this process, on hosts that use them by default.
///
/// Huge pages make the gaps between allocations resident, which adds 20 to 30 MB to a small process
/// with no measured speedup. Child processes inherit the setting, so agents must not call this.
pub fn disable_transparent_huge_pages() {
    // A kernel that does not support this call has no transparent huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_address_gives_way_to_the_stable_one_of_its_subnet() {
        let table = "fe800000000000000000000000000001 02 40 20 80     eth0
20010db80000000100000000000000aa 02 40 00 01     eth0
20010db80000000100000000000000bb 02 40 00 21     eth0
20010db8000000020000000000000001 02 40 00 00     eth0
20010db8000000010000000000000002 03 40 00 00     eth1
20010db8000000010000000000000001 02 40 00 00     eth0
";
        let replace = |address: &str| replace_temporary(address.parse().unwrap(), table);
        assert_eq!(replace("2001:db8:0:1::aa"), "2001:db8:0:1::1".parse().ok());
        assert_eq!(replace("2001:db8:0:2::1"), None);
    }

    #[test]
    fn computes_average_busy_cpus() {
        let stat = |busy: u64, idle: u64| {
            let text = format!("cpu  {busy} 0 10 {idle} 5 0 0 0 7 0\ncpu0 1\ncpu1 1\nintr 5\n");
            CpuTimes::parse(&text)
        };
        let (before, now) = (stat(100, 100), stat(130, 190));
        assert_eq!(
            now.zip(before)
                .and_then(|(now, before)| now.busy_cpus_since(before)),
            Some(0.5)
        );
        assert_eq!(before.and_then(|it| it.busy_cpus_since(it)), None);
        assert_eq!(CpuTimes::parse("cpu 1 2"), None);
        assert!(CpuTimes::now().is_some());
    }
}
