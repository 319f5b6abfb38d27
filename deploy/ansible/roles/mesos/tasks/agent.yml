---
# Such an agent exits with status 0 when it has left the cluster. After a restart it would join as a new agent.
- name: Keep an ephemeral agent from restarting after it has left
  vars:
    drop_in: /etc/systemd/system/tepui-agent.service.d/ephemeral.conf
    leaves: >-
      {{ mesos_slave_flags.ephemeral | default(false, true) | bool
         or mesos_slave_flags.lifetime | default('') is truthy or mesos_slave_flags.idle_timeout | default('') is truthy }}
  block:
    - name: Create the directory of the agent's drop-ins
      ansible.builtin.file:
        path: "{{ drop_in | dirname }}"
        state: directory
        mode: "0755"
      when: leaves | bool

    - name: Restart the agent only after a failure
      ansible.builtin.copy:
        content: "[Service]\nRestart=on-failure\n"
        dest: "{{ drop_in }}"
        mode: "0644"
      when: leaves | bool

    - name: Always restart any other agent
      ansible.builtin.file:
        path: "{{ drop_in }}"
        state: absent
      when: not leaves | bool

- name: Install network and volume plugins
  ansible.builtin.include_tasks: plugins.yml
  when: mesos_standard_cni_plugins | bool or (mesos_cni_plugins or mesos_cni_configs or mesos_volume_plugin) is truthy

- name: Run the agent
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  vars:
    component: agent
    component_required:
      tepui_agent_secret: "{{ tepui_agent_secret }}"
      mesos_slave_accounts: "{{ mesos_slave_accounts }}"
    component_accounts: "{{ mesos_slave_accounts }}"
    component_files: {credential.json: "{{ {'principal': 'agent', 'secret': tepui_agent_secret | string} | to_json }}"}
    component_names: ["{{ mesos_hostname }}"]
    component_directories: "{{ [mesos_slave_work_dir, mesos_log_dir] | select | list }}"
    component_url: https://{{ tepui_address }}:{{ mesos_slave_port }}/health
    component_flags: >-
      {{ agent_flags | combine(mesos_shared_flags, mesos_log_flags, component_tls_flags,
         {'network_cni_config_dir': mesos_cni_config_dir} if mesos_cni_configs else {},
         resolver_flags if tepui_manage_resolver | bool and tepui_host.bridge and not docker_dns | default('') else {}, mesos_slave_flags) }}
    agent_flags:
      master: "{{ tepui_master_flag }}"
      port: "{{ mesos_slave_port }}"
      work_dir: "{{ mesos_slave_work_dir }}"
      containerizers: "{{ mesos_containerizers }}"
      executor_registration_timeout: "{{ mesos_executor_registration_timeout }}"
      credential: "{{ component_dir }}/credential.json"
      http_credentials: "{{ component_dir }}/accounts.json"
    # Tasks get no other name server, because musl asks all of them at once and takes the first answer.
    resolver: {nameservers: ["{{ tepui_host.bridge }}"]}
    resolver_flags:
      default_container_dns:
        mesos:
          - {network_mode: CNI, dns: "{{ resolver }}"}
        docker:
          - {network_mode: HOST, dns: "{{ resolver }}"}
          - {network_mode: BRIDGE, dns: "{{ resolver }}"}
          - {network_mode: USER, dns: "{{ resolver }}"}
