---
- name: Run the job scheduler
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: scheduler
  vars:
    component: chronos
    scheduler:
      hostname: "{{ chronos_hostname }}"
      port: "{{ tepui_chronos_port }}"
      ssl: "{{ chronos_enable_ssl }}"
      secret: "{{ tepui_chronos_secret }}"
      username: "{{ chronos_username }}"
      password: "{{ chronos_password }}"
    scheduler_flags: >-
      {{ {'mesos_framework_name': chronos_framework_name, 'disable_after_failures': chronos_disable_after_failures} | combine(chronos_flags) }}
