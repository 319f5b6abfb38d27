//! Figures of the machine, for `/system/stats.json` and the metrics.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket},
    time::{SystemTime, UNIX_EPOCH},
};

fn read_or_empty(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Lets this process have as many open files as the system grants: every client and every
/// agent is one, and the customary 1024 are few.
pub fn raise_open_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // What was granted before stays.
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the open-file limit (RLIMIT_NOFILE)");
        }
    }
}

/// How many files this process may have open.
pub(crate) fn open_file_limit() -> usize {
    use rustix::process::{Resource, getrlimit};
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |it| usize::try_from(it).unwrap_or(usize::MAX))
}

/// Seconds since the epoch.
pub fn now() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0.0, |it| it.as_secs_f64())
}

/// The kernel's name of this machine.
pub(crate) fn hostname() -> String {
    read_or_empty("/proc/sys/kernel/hostname").trim().to_owned()
}

/// Whether this machine knows a name without asking the network.
pub(crate) fn is_local_hostname(name: &str) -> bool {
    let (hosts, kernel_hostname) = (read_or_empty("/etc/hosts"), hostname());
    let aliases = hosts.lines().flat_map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        line.split_whitespace().skip(1)
    });
    let mut known = aliases.chain([kernel_hostname.as_str()]);
    known.any(|it| it.eq_ignore_ascii_case(name))
}

/// Whether the address is one of this machine: then, and only then, it can be bound.
pub fn is_local(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok()
}

/// The address of this machine at which `others` (`host:port` each) find it: the one from which the
/// first of them is reached, and loopback only when all are on this machine.
pub fn detect_own_ip(peers: &[String]) -> Option<IpAddr> {
    // Connecting a datagram socket chooses a route and sends nothing.
    let route = |peer: &String| {
        let addresses = peer.to_socket_addrs().ok()?;
        addresses.into_iter().find_map(|it| {
            let any: IpAddr = match it.is_ipv4() {
                true => Ipv4Addr::UNSPECIFIED.into(),
                false => Ipv6Addr::UNSPECIFIED.into(),
            };
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect(it).ok()?;
            Some(socket.local_addr().ok()?.ip())
        })
    };
    let source_ips: Vec<IpAddr> = peers.iter().filter_map(route).collect();
    let non_loopback = source_ips.iter().find(|it| !it.is_loopback());
    non_loopback.or(source_ips.first()).copied()
}

/// The name under which others find this machine when `--hostname` does not say: the kernel's, but
/// for one that is to be found at another address than the one `told` to others. Such a name is
/// worth nothing to them, and the address is.
pub fn default_hostname(advertised_ip: IpAddr, is_advertised: bool) -> String {
    let name = hostname();
    let resolves_to_ip = || {
        let addresses = (name.as_str(), 0).to_socket_addrs();
        addresses.is_ok_and(|mut addresses| addresses.any(|it| it.ip() == advertised_ip))
    };
    match name.is_empty() || is_advertised && !resolves_to_ip() {
        true => advertised_ip.to_string(),
        false => name,
    }
}

/// Load over 1, 5 and 15 minutes.
fn load_averages() -> [f64; 3] {
    let text = read_or_empty("/proc/loadavg");
    let mut numbers = text.split_whitespace().map(|it| it.parse().unwrap_or(0.0));
    [0; 3].map(|_| numbers.next().unwrap_or(0.0))
}

/// Bytes of memory: all of it, and what is free.
fn total_and_free_memory() -> (f64, f64) {
    let text = read_or_empty("/proc/meminfo");
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name));
        let kilobytes = line.and_then(|it| it.split_whitespace().nth(1)?.parse::<f64>().ok());
        kilobytes.unwrap_or(0.0) * 1024.0
    };
    (value("MemTotal:"), value("MemFree:"))
}

/// Bytes of memory that are used and could not be had by asking for them.
pub fn memory_used() -> Option<u64> {
    let text = read_or_empty("/proc/meminfo");
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    let kilobytes = value("MemTotal:")?.checked_sub(value("MemAvailable:")?)?;
    Some(kilobytes << 10)
}

/// What the processors have done since the machine started, in ticks of all of them together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuTimes {
    busy: u64,
    total: u64,
    cpu_count: usize,
}

impl CpuTimes {
    /// As of now, if the system says so.
    pub fn now() -> Option<CpuTimes> {
        CpuTimes::parse(&read_or_empty("/proc/stat"))
    }

    fn parse(stat: &str) -> Option<CpuTimes> {
        let mut lines = stat.lines().take_while(|it| it.starts_with("cpu"));
        let numbers = lines.next()?.split_whitespace().skip(1);
        let numbers: Vec<u64> = numbers.map_while(|it| it.parse().ok()).collect();
        // What guests of this machine use is in the first two already.
        let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = numbers[..] else {
            return None;
        };
        // What others took of a virtual machine's time was no work here.
        let busy = user + nice + system + irq + softirq;
        Some(CpuTimes {
            busy,
            total: busy + idle + iowait + steal,
            cpu_count: lines.count(),
        })
    }

    /// How many processors worked on average since `before`.
    pub fn busy_cpus_since(self, earlier: CpuTimes) -> Option<f64> {
        // Counters of idle time may go back by a little.
        let busy = self.busy.checked_sub(earlier.busy)?;
        let total = self.total.checked_sub(earlier.total).filter(|it| *it > 0)?;
        Some((busy as f64 / total as f64).min(1.0) * self.cpu_count as f64)
    }
}

fn available_cpus() -> f64 {
    std::thread::available_parallelism().map_or(0.0, |it| it.get() as f64)
}

/// The `system/` metrics.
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

/// `/system/stats.json`.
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

/// From now on this process gets no transparent huge pages, which its allocator asks for: with them all room between what
/// is used counts as well, 20 to 30 MB of a process that has little, and nothing was seen to be faster. Children inherit
/// this, so it is not for agents.
pub fn disable_transparent_huge_pages() {
    // A kernel that does not know the word has none.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

#[cfg(test)]
mod tests {
    use super::*;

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
