---
- name: Refuse the settings that cannot work with tepui_join
  ansible.builtin.fail:
    msg: "With tepui_join, {{ problems | trim }}"
  when: problems is truthy
  vars:
    # Each variable must be undefined, or have this value.
    rules:
      - reason: the cluster makes the certificates, which are also the components' accounts
        fixed:
          tepui_ca_certificate: ""
          tepui_ca_key: ""
          tepui_raft_ca_certificate: ""
          tepui_raft_ca_key: ""
          tepui_cluster_key: ""
          tepui_replace_ca: false
          tepui_agent_secret: ""
          tepui_marathon_secret: ""
          tepui_chronos_secret: ""
          tepui_dns_secret: ""
          tepui_lb_secret: ""
      - reason: "`tepui host rotate-ca --certificate_lifetime` sets how long certificates last"
        fixed: {tepui_certificate_days: 825}
      - reason: teams are on, and `tepui auth grant` makes further operators
        fixed: {tepui_teams: true, mesos_authenticate_http: true, tepui_operator_name: operator, mesos_password: ""}
      - reason: hosts run the package
        fixed: {tepui_install_method: package}
      - reason: the group mesos_masters names the masters
        fixed: {mesos_masters_list: []}
      - reason: the masters' ports, the work directories and the servers' names are fixed
        fixed:
          mesos_master_port: 5050
          tepui_raft_port: 5052
          mesos_master_work_dir: /var/lib/tepui/master
          mesos_slave_work_dir: /var/lib/tepui/agent
          mesos_hostname: "{{ tepui_address }}"
          marathon_hostname: "{{ tepui_address }}"
          chronos_hostname: "{{ tepui_address }}"
          marathon_framework_name: marathon
          chronos_framework_name: chronos
      - reason: only the masters' certificates have further names, from tepui_certificate_names in their group
        fixed: "{{ {'openssl_self_signed': {}} | combine({} if 'mesos_masters' in group_names else {'tepui_certificate_names': []}) }}"
    fixed_flags:
      mesos_master_flags: [advertise_ip, advertise_port, encryption_key_file, hostname, join, port, raft_advertise, raft_port, work_dir]
      mesos_slave_flags: [advertise_ip, work_dir]
      marathon_flags: [framework_name, hostname]
      chronos_flags: [mesos_framework_name, hostname]
      dns_flags: []
      load_balancer_flags: []
    problems: >-
      {% for rule in rules %}{% for name, value in rule.fixed.items() %}{% set given = query('vars', name, default=value)[0] %}
      {%- if (given | bool if value is boolean else given) | string != value | string %}{{ rule.reason }}: remove {{ name }}. {% endif %}
      {%- endfor %}{% endfor %}
      {%- for name, fixed in fixed_flags.items() %}{% for flag in query('vars', name, default={})[0] if flag in fixed + tepui_join_flags -%}
      `tepui join` depends on the flag {{ flag }}: remove it from {{ name }}. {% endfor %}{% endfor %}
      {%- if tepui_masters | symmetric_difference(tepui_marathon_servers) or tepui_masters | symmetric_difference(tepui_chronos_servers) -%}
      each master runs both schedulers: remove the groups marathon_servers and chronos_servers. {% endif %}
      {%- if service_discovery == 'consul' or groups.consul_servers | default([]) or consul_variables -%}
      Consul gets no certificates: use the names in the domain {{ tepui_dns_domain }}, and remove
      {{ consul_variables | join(', ') or 'service_discovery and the group consul_servers' }}. {% endif %}
      {%- if not tepui_secrets_dir %}the controller keeps the passwords and the encryption key: set tepui_secrets_dir.{% endif %}
    consul_variables: "{{ hostvars[inventory_hostname] | select('match', 'consul_(?!domain$)|tepui_(consul|gossip)_secret$') | list }}"
