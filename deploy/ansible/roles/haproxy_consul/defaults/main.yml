---
# marathon opens every app's service ports, and consul makes every service a virtual host.
haproxy_consul_mode: marathon
