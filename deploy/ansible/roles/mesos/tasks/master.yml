---
- name: Give root a context on the master
  ansible.builtin.import_tasks: context.yml
  when: not tepui_join | bool
  vars:
    context_dir: /root/.config/tepui

- name: Give the operator a context on the controller
  when: tepui_makes_identities | bool
  delegate_to: localhost
  run_once: true
  vars:
    ansible_become: false
  block:
    - name: Write the context
      ansible.builtin.import_tasks: context.yml
      vars:
        context_dir: "{{ tepui_secrets_path }}/tepui"

- name: Provide the command-line client
  ansible.builtin.template:
    src: tepui.sh.j2
    dest: "{{ tepui_cli }}"
    mode: "0755"
  when: tepui_in_container | bool

- name: Run the master
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  vars:
    component: master
    component_required:
      tepui_operator_secret: "{{ tepui_operator_secret }}"
      tepui_agent_secret: "{{ tepui_agent_secret }}"
      tepui_cluster_key: "{{ tepui_cluster_key or tepui_raft_ca_certificate }}"
    component_accounts: >-
      {{ mesos_component_accounts | combine(tepui_accounts, mesos_operators) | dict2items | selectattr('value') | items2dict }}
    component_files: "{{ {'cluster.key': tepui_cluster_key | string} if tepui_cluster_key else {'raft-ca.crt': tepui_raft_ca_certificate} }}"
    component_names: >-
      {{ [mesos_hostname, 'leader.' ~ tepui_dns_domain, 'master.' ~ tepui_dns_domain] + tepui_virtual_ips
         + ['', 'leader.', 'master.'] | product(['mesos.service.' ~ consul_domain]) | map('join') | list }}
    component_directories: "{{ [mesos_master_work_dir, mesos_log_dir] | select | list }}"
    component_url: https://{{ tepui_address }}:{{ mesos_master_port }}/health
    component_flags: >-
      {{ master_flags | combine(mesos_shared_flags, mesos_log_flags, component_tls_flags,
         raft_key_flags if tepui_cluster_key else raft_tls_flags,
         {} if mesos_authenticate_http | bool else open_http_flags, mesos_master_flags) }}
    master_flags:
      port: "{{ mesos_master_port }}"
      raft_port: "{{ tepui_raft_port }}"
      peers: "{{ tepui_masters | product([tepui_raft_port]) | map('join', ':') | join(',') }}"
      cluster: "{{ mesos_cluster_name }}"
      work_dir: "{{ mesos_master_work_dir }}"
      offer_timeout: "{{ mesos_master_offer_timeout }}"
      credentials: "{{ component_dir }}/accounts.json"
      # The autoscaler drains agents and marks them gone. With teams, its grant allows that.
      operators: "{{ (mesos_operators | sort + (['autoscaler'] if tepui_autoscaler_secret and not tepui_teams | bool else [])) | join(',') }}"
      gateway_services: "{{ gateway_pins.items() | map('join', '=') | join(',') }}"
    # Clients prefer the default names, so those are pinned in any case.
    gateway_pins: >-
      {{ {'marathon': 'marathon', 'chronos': 'chronos'}
         | combine({marathon_framework_name | default('marathon'): 'marathon', chronos_framework_name | default('chronos'): 'chronos'}) }}
    raft_key_flags:
      cluster_key_file: "{{ component_dir }}/cluster.key"
    raft_tls_flags:
      peer_tls_cert_file: "{{ component_dir }}/raft-cert.pem"
      peer_tls_key_file: "{{ component_dir }}/raft-key.pem"
      peer_tls_ca_file: "{{ component_dir }}/raft-ca.crt"
    # Naming these two leaves the other endpoints open.
    open_http_flags:
      authenticate_agents: true
      authenticate_http_frameworks: true
