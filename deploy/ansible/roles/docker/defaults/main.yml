---
# Also read, if set: docker_bridge_ip_cidr (or docker_bridge_ip), docker_bridge_mtu, docker_dns, docker_dns_search,
# docker_registry_mirror and docker_storage_driver.
# The host's own driver and its options stay, unless these are set.
docker_log_driver: "{{ docker_config['log-driver'] | default(docker_existing['log-driver']) | default('json-file') }}"
docker_logs_opts: >-
  {{ docker_existing['log-opts']
     if 'log-opts' in docker_existing and docker_log_driver == docker_existing['log-driver'] | default('json-file')
     else {'max-file': '3', 'max-size': '100m'} if docker_log_driver in ['json-file', 'local'] else {} }}
# Further keys of daemon.json. They take precedence.
docker_config: {}
# For the RedHat family, if the host has no engine. The Debian family installs docker.io.
docker_yum_repository: https://download.docker.com/linux/centos
