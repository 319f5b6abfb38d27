---
- name: Install HAProxy
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: packages
  when: not tepui_in_container | bool
  vars:
    packages: {Debian: [haproxy, keepalived], RedHat: [haproxy, keepalived]}

- name: Turn off the distribution's services, since the balancer runs both programs
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: stopped
    enabled: false
  loop: [haproxy, keepalived]
  when: not tepui_in_container | bool

- name: Run the balancer
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  vars:
    component: lb
    component_required: {tepui_lb_secret: "{{ tepui_lb_secret }}"}
    component_files:
      credential.json: "{{ {'principal': 'lb', 'secret': tepui_lb_secret | string} | to_json }}"
      haproxy.cfg: "{{ lookup('template', 'haproxy.cfg.j2') }}"
    component_directories: [/var/lib/tepui/lb]
    component_url: http://127.0.0.1:{{ marathon_lb_ports }}/_haproxy_health_check
    component_flags: >-
      {{ balancer_flags | combine({'haproxy_consul': haproxy_consul_mode | default(none)}, load_balancer_flags) }}
    balancer_flags:
      name: "{{ tepui_address }}:{{ marathon_lb_ports }}"
      group: "{{ marathon_lb_group }}"
      stats_port: "{{ marathon_lb_ports }}"
      domain: haproxy.service.{{ consul_domain }}
      extra_config: "{{ component_dir }}/haproxy.cfg"

- name: Record the balancer's health check for the keepalived role
  ansible.builtin.set_fact:
    load_balancer_health_url: http://127.0.0.1:{{ marathon_lb_ports }}/_haproxy_health_check

- name: Register the balancer in Consul
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: register
  loop: "{{ [marathon_lb_group] | flatten | reject('eq', '*') | list }}"
  loop_control:
    loop_var: load_balancer_group
  when: marathon_lb_service_discovery == 'consul'
  vars:
    consul_service:
      name: marathon-lb-{{ load_balancer_group }}
      port: "{{ marathon_lb_ports }}"
      check: {http: "{{ load_balancer_health_url }}", interval: 10s}
