---
marathon_lb_group: external
# The port for statistics and the health check.
marathon_lb_ports: 9090
marathon_lb_service_discovery: "{{ service_discovery }}"
# Further flags, as {NAME: VALUE}. They take precedence, null removes a flag, and a list repeats it.
load_balancer_flags: {}
# Further HAProxy configuration, which continues the `defaults` section.
load_balancer_extra_config: ""

# The balancers pass connections on these ports to the same ports of the masters and schedulers.
marathon_lb_enable_mesos_lb: true
marathon_lb_mesos_http_port: "{{ mesos_master_port }}"
marathon_lb_enable_marathon_lb: true
marathon_lb_marathon_servers: "{{ tepui_marathon_servers }}"
marathon_lb_marathon_http_port: "{{ marathon_http_port }}"
marathon_lb_marathon_https_port: "{{ marathon_https_port }}"
marathon_lb_enable_chronos_lb: true
marathon_lb_chronos_servers: "{{ tepui_chronos_servers }}"
marathon_lb_chronos_http_port: "{{ chronos_http_port }}"
marathon_lb_chronos_https_port: "{{ chronos_https_port }}"
