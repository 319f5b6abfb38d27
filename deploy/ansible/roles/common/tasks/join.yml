---
# Makes the host run join_component: master, agent or balancer. The roles have written its flags, and have left it to be started here.
- name: Find out whether the host has joined as {{ join_component }}
  ansible.builtin.shell: | # noqa: command-instead-of-module (one round trip)
    for unit in host {{ units[join_component] }}; do systemctl is-enabled --quiet "tepui-$unit" || echo "$unit"; done
    for name in {{ join_names | map('quote') | join(' ') }}; do grep -qsF "\"$name\"" /etc/tepui/host/host.json || echo "$name"; done
  register: tepui_join_missing
  changed_when: false
  check_mode: false
  vars:
    units: {master: master marathon chronos dns, agent: agent, balancer: lb}

- name: Admit the hosts that have not
  ansible.builtin.include_tasks: admit.yml
  when: not ansible_check_mode and ansible_play_batch | map('extract', hostvars, ['tepui_join_missing', 'stdout']) | select | list is truthy

- name: Run the renewal of certificates
  ansible.builtin.import_tasks: run.yml
  vars:
    unit_name: tepui-host
    unit_program: /usr/bin/tepui
