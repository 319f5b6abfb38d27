---
- name: Wait until the agent has registered
  ansible.builtin.uri:
    url: https://{{ tepui_address }}:{{ mesos_slave_port }}/metrics/snapshot
    url_username: "{{ account }}"
    url_password: "{{ mesos_slave_accounts[account] }}"
    force_basic_auth: true
    ca_path: "{{ tepui_ca_file }}"
    use_proxy: false
  vars:
    # With teams, other accounts may have no grant.
    account: "{{ tepui_operator_name if tepui_operator_name in mesos_slave_accounts else mesos_slave_accounts | first }}"
  register: agent_metrics
  until: agent_metrics.json['slave/registered'] | default(0) == 1
  retries: 60
  delay: 1
