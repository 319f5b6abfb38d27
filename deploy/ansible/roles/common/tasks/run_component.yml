---
- name: Run {{ component_unit }}
  ansible.builtin.import_tasks: run.yml
  vars:
    unit_name: "{{ component_unit }}"
    unit_program: "{{ component_image if tepui_in_container | bool else '/usr/bin/tepui' }}"
    unit_config: "{{ component_dir }}"
    unit_url: "{{ component_url | default('') }}"
    # Tasks keep running while their agent restarts.
    unit_in_turn: "{{ component != 'agent' }}"
