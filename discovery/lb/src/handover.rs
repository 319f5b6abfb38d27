//! The handover: a frontend sends a request through a Unix socket to the current worker, which
//! passes it to its backend. It has two uses.
//!
//! After a reload, an old worker keeps its idle client connections, because closing one could cut
//! off a request that is on its way. But its server lists can no longer be changed, so it hands
//! each new request over.
//!
//! A GET or HEAD request that gets no response is repeated, but only once, since it may be what
//! has crashed the task. A backend has a single count of retries for failed connections and for
//! delivered requests. So the route's backend retries connections, and the handover repeats.

use rustix::process::{Resource, getrlimit};

/// The number of file descriptors that HAProxy may use. It allows half as many connections.
pub(crate) const MAX_DESCRIPTORS: u64 = 110_000;

/// Settings of `--extra_config` that do not suit a second pass: it would lack a connection slot or
/// access to the sockets, or add a header twice.
const SINGLE_PASS_SETTINGS: [&str; 7] = [
    "maxconn",
    "fd-hard-limit",
    "user",
    "uid",
    "chroot",
    "forwardfor",
    "forwarded",
];

/// Returns the setting of `--extra_config` because of which requests cannot be repeated.
pub(crate) fn obstacle(extra: &str) -> Option<&str> {
    let mut settings = extra
        .lines()
        .filter_map(|line| line.split_whitespace().find(|it| *it != "option"));
    settings.find(|it| SINGLE_PASS_SETTINGS.contains(it))
}

/// What [`rule`] refers to. `proc.closing` is set when there will be no current worker.
pub(crate) const ACLS: &str = "  acl is_replaced stopping
  acl is_closing var(proc.closing) -m found
  acl is_upgrade req.hdr(upgrade) -m found";

/// Only the server `repeat` has a weight, so it gets the retry. Its pause lets a dying task close
/// its port, which the repeated request could otherwise reach again. The pause is in TCP mode,
/// because HAProxy 2.6 does not delay a complete HTTP request. gRPC needs HTTP/2 throughout.
///
/// These sections must not inherit from `--extra_config`, whose settings are meant for routes.
pub(crate) const SENDER: &str = "
backend handover
  mode http
  timeout server 24d
  retries 1
  retry-on conn-failure empty-response
  http-request disable-l7-retry unless METH_GET
  http-request set-log-level silent
  http-request set-header X-Tepui-Backend %[var(txn.backend)]
  http-request set-header X-Tepui-Tls %[ssl_fc]
  http-request set-header X-Tepui-Http-Port %[var(txn.http_port,0)]
  use-server grpc if { req.ver 2.0 } { req.hdr(content-type) -m beg application/grpc }
  use-server current if TRUE
  server grpc unix@handover-h2.sock send-proxy-v2 weight 0 proto h2 max-reuse 0
  server current unix@handover.sock send-proxy-v2 weight 0
  server repeat unix@repeat.sock send-proxy-v2

listen handover_pause
  bind unix@repeat.sock mode 600
  mode tcp
  timeout client 24d
  timeout server 24d
  tcp-request inspect-delay 100ms
  tcp-request content accept if WAIT_END
  server current unix@handover.sock
";

/// Writes the log, and leaves the timeouts to the route's backend. Where it would respond with its
/// own 502, it closes the connection, so that a task's 502 is not repeated.
pub(crate) const RECEIVER: &str = "
frontend handover_in
  bind unix@handover.sock mode 600 accept-proxy
  bind unix@handover-h2.sock mode 600 accept-proxy proto h2
  mode http
  timeout client 24d
  errorfile 502 /dev/null
  http-request set-var(txn.backend) req.hdr(x-tepui-backend)
  http-request set-var(txn.tls) req.hdr(x-tepui-tls)
  http-request set-var(txn.http_port) req.hdr(x-tepui-http-port)
  http-request del-header X-Tepui-Backend
  http-request del-header X-Tepui-Tls
  http-request del-header X-Tepui-Http-Port
  use_backend %[var(txn.backend)]
";

/// Returns a frontend's rules for the requests that meet `condition`, and whose backend is named in
/// `txn.backend`. Those that meet the ACL `is_direct` are not repeated.
pub(crate) fn rule(condition: &str, is_direct: &str) -> String {
    // A second pass needs a connection slot. If waiting clients held them all, none would finish.
    let descriptors = getrlimit(Resource::Nofile)
        .maximum
        .unwrap_or(MAX_DESCRIPTORS);
    let crowd = descriptors.min(MAX_DESCRIPTORS) / 2 / 8;
    format!(
        "  use_backend handover if {condition} !is_closing is_replaced
  use_backend handover if {condition} !is_closing METH_GET !is_upgrade !{is_direct} {{ fe_conn lt {crowd} }}"
    )
}
