---
- name: Create the client's configuration directory
  ansible.builtin.file:
    path: "{{ context_dir }}"
    state: directory
    mode: "0700"

- name: Write the client's configuration
  ansible.builtin.copy:
    content: "{{ files[item] }}"
    dest: "{{ context_dir }}/{{ item }}"
    mode: "0600"
    # The user may have added contexts.
    backup: "{{ item == 'config.toml' }}"
  loop: [ca.pem, operator.secret, config.toml]
  no_log: true
  vars:
    files:
      ca.pem: "{{ context_ca if context_ca is defined else tepui_ca_text }}"
      operator.secret: "{{ tepui_operator_secret }}\n"
      config.toml: |
        # Managed by Ansible.
        current = {{ mesos_cluster_name | string | to_json }}

        [context.{{ mesos_cluster_name | string | to_json }}]
        masters = "{{ tepui_master_list }}"
        principal = {{ tepui_operator_name | to_json }}
        secret_command = {{ ('cat ' ~ (context_dir ~ '/operator.secret') | quote) | to_json }}
        ca_file = {{ (context_dir ~ '/ca.pem') | to_json }}
