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
      {% elif mesos_install_mode != 'master' and mesos_install_rexray | default(false) | bool %}
      This role does not install REX-Ray. Install a Docker volume plugin in a task of your own, and remove mesos_install_rexray.
      {% endif %}

- name: Set up the {{ mesos_install_mode }}
  ansible.builtin.include_tasks:
    file: "{{ 'master.yml' if mesos_install_mode == 'master' else 'agent.yml' }}"
