---
docker_existing: "{{ docker_current.stdout | default('{}', true) | from_json }}"
docker_optional_settings:
  bip: "{{ docker_bridge_ip_cidr | default(docker_bridge_ip ~ '/24' if docker_bridge_ip is defined else '') }}"
  dns: "{{ [docker_dns | default([])] | flatten | select | list }}"
  dns-search: "{{ [docker_dns_search | default([])] | flatten | select | list }}"
  registry-mirrors: "{{ [docker_registry_mirror | default([])] | flatten | select | list }}"
  storage-driver: "{{ docker_storage_driver | default('') }}"
# Always written together, because the engine refuses the options of another driver.
docker_log_settings:
  log-driver: "{{ docker_log_driver }}"
  log-opts: "{{ dict(docker_logs_opts | list | zip(docker_logs_opts.values() | map('string'))) }}"
# With live-restore, a later restart of the engine leaves the tasks running.
docker_settings: >-
  {{ {'live-restore': true}
     | combine(docker_existing, docker_log_settings,
               docker_optional_settings | dict2items | selectattr('value') | items2dict,
               {'mtu': docker_bridge_mtu | int} if docker_bridge_mtu | default('') else {},
               docker_config) }}
