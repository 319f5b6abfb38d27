---
# Runs the scheduler `component`, as `scheduler` describes it, with scheduler_flags.
- name: Run the scheduler
  ansible.builtin.import_tasks: component.yml
  vars:
    component_required: "{{ {'tepui_' ~ component ~ '_secret': scheduler.secret, 'tepui_operator_secret': tepui_operator_secret} }}"
    component_accounts: >-
      {{ {tepui_operator_name: tepui_operator_secret} | combine({scheduler.username: scheduler.password} if scheduler.password else {}) }}
    component_files: {framework.secret: "{{ scheduler.secret }}\n"}
    component_names: >-
      {{ [scheduler.hostname, component ~ '.service.' ~ consul_domain, openssl_self_signed.name | default('')] | select | list
         + tepui_virtual_ips }}
    component_url: https://{{ tepui_address }}:{{ scheduler.port }}/ping
    component_flags: "{{ shared_flags | combine(component_tls_flags, scheduler_flags) }}"
    shared_flags:
      master: "{{ tepui_master_flag }}"
      hostname: "{{ scheduler.hostname }}"
      http_address: 0.0.0.0
      http_port: "{{ scheduler.port }}"
      credentials: "{{ component_dir }}/accounts.json"
      mesos_authentication_principal: "{{ component }}"
      mesos_authentication_secret_file: "{{ component_dir }}/framework.secret"
      # The client and the other instances use TLS in any case.
      tls_support_downgrade: "{{ not scheduler.ssl | bool }}"

- name: Register the scheduler in Consul
  ansible.builtin.include_tasks: register.yml
  when: service_discovery == 'consul'
  vars:
    consul_service:
      name: "{{ component }}"
      port: "{{ scheduler.port }}"
      check: {tcp: "{{ tepui_address }}:{{ scheduler.port }}", interval: 10s}
