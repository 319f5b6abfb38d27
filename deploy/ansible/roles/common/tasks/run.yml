---
# Starts unit_name, or restarts it if its unit files, unit_config or unit_program changed since it started. Unlike a handler,
# this also completes a run that failed halfway. With unit_in_turn, hosts restart one at a time, until the first failure.
- name: Start {{ unit_name }}
  ansible.builtin.script: run-unit.sh {{ 'start' if unit_in_turn | default(false) | bool else 'restart' }} {{ unit_arguments }}
  register: tepui_unit
  changed_when: "'started' in tepui_unit.stdout"

- name: Restart in turn {{ unit_name }}
  ansible.builtin.include_tasks: restart.yml
  loop: >-
    {{ ansible_play_batch | map('extract', hostvars) | selectattr('tepui_unit.stdout', 'defined')
       | selectattr('tepui_unit.stdout', 'search', 'outdated') | map(attribute='inventory_hostname') | list
       if unit_in_turn | default(false) | bool else [] }}
  loop_control:
    loop_var: unit_host
