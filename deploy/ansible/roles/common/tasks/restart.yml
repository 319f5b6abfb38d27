---
- name: Restart {{ unit_name ~ ' on ' ~ unit_host }}
  ansible.builtin.script: run-unit.sh restart {{ unit_arguments }}
  changed_when: true
  when: inventory_hostname == unit_host
  any_errors_fatal: true
