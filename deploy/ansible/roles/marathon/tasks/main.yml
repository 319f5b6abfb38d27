---
- name: Run the service scheduler
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: scheduler
  vars:
    component: marathon
    scheduler:
      hostname: "{{ marathon_hostname }}"
      port: "{{ tepui_marathon_port }}"
      ssl: "{{ marathon_enable_ssl }}"
      secret: "{{ tepui_marathon_secret }}"
      username: "{{ marathon_username }}"
      password: "{{ marathon_password }}"
    features: >-
      {{ (([marathon_enable_features] | flatten | join(',')).split(',') | map('trim') | select | list
          + (['external_volumes'] if marathon_enable_external_volumes | bool else [])
          + (['gpu_resources'] if marathon_enable_gpu_support | bool else [])) | unique | list }}
    # Without mesos_user, tasks would run as the scheduler's own user, which may not exist on the agents.
    scheduler_flags: >-
      {{ {'framework_name': marathon_framework_name, 'mesos_user': 'root', 'enable_features': features or none} | combine(marathon_flags) }}
