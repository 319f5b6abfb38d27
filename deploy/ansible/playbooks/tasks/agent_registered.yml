---
- name: Wait until the agent has registered
  ansible.builtin.uri:
    url: https://{{ tepui_address }}:{{ mesos_slave_port }}/metrics/snapshot
    url_username: "{{ mesos_slave_accounts | first }}"
    url_password: "{{ mesos_slave_accounts.values() | first }}"
    force_basic_auth: true
    ca_path: "{{ tepui_ca_file }}"
    use_proxy: false
  register: agent_metrics
  until: agent_metrics.json['slave/registered'] | default(0) == 1
  retries: 60
  delay: 1
