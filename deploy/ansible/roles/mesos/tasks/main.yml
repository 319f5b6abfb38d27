---
- name: Check the settings of the master or agent
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    names: "{{ mesos_component_accounts | list + tepui_accounts | list + [tepui_operator_name] + ([mesos_username] if mesos_password else []) }}"
    problem: >-
      {% if mesos_install_mode not in ['master', 'slave', 'agent'] %}
      Set mesos_install_mode to master or slave.
      {% elif mesos_install_mode == 'master' and tepui_address not in tepui_masters %}
      This host's address, {{ tepui_address }}, is not among the masters' ({{ tepui_masters | join(', ') }}).
      Set tepui_address in the inventory, where other hosts see it, or correct mesos_masters_list.
      {% elif names | unique | length < names | length %}
      Two accounts have the same name ({{ names | join(', ') }}). Change mesos_username or tepui_accounts.
      {% elif mesos_install_mode != 'master' and mesos_install_rexray | default(false) | bool and not mesos_volume_plugin %}
      This role does not download REX-Ray. Name its program in mesos_volume_plugin, or remove mesos_install_rexray.
      {% elif mesos_cni_plugins is string or mesos_cni_configs is string or mesos_volume_plugin_arguments is string %}
      Write mesos_cni_plugins, mesos_cni_configs and mesos_volume_plugin_arguments as lists.
      {% elif mesos_cni_configs | reject('search', '[.](conf|conflist|json|cni)$') | list %}
      The names in mesos_cni_configs must end with .conf, .conflist, .json or .cni.
      {% elif tepui_in_container | bool and (mesos_standard_cni_plugins | bool or mesos_cni_plugins or mesos_cni_configs) %}
      An agent in a container cannot use CNI. Install it from tepui_package, or remove the CNI variables.
      {% endif %}

- name: Set up the {{ mesos_install_mode }}
  ansible.builtin.include_tasks:
    file: "{{ 'master.yml' if mesos_install_mode == 'master' else 'agent.yml' }}"
