---
mesos_operators: >-
  {{ {mesos_username: mesos_password, tepui_operator_name: tepui_operator_secret} | dict2items | selectattr('value') | items2dict }}
mesos_component_accounts:
  agent: "{{ tepui_agent_secret }}"
  marathon: "{{ tepui_marathon_secret }}"
  chronos: "{{ tepui_chronos_secret }}"
  dns: "{{ tepui_dns_secret }}"
  consul: "{{ tepui_consul_secret }}"
  lb: "{{ tepui_lb_secret }}"
  autoscaler: "{{ tepui_autoscaler_secret }}"
  spark: "{{ tepui_spark_secret }}"
mesos_shared_flags:
  ip: "{{ tepui_address }}"
  hostname: "{{ mesos_hostname }}"
mesos_log_flags: "{{ {'log_dir': mesos_log_dir} if mesos_log_dir else {} }}"
