---
- name: Prepare the host, once in a run
  ansible.builtin.include_tasks: prepare.yml
  when: tepui_prepared is not defined
