---
# master or slave. Required.
mesos_install_mode: ""
mesos_hostname: "{{ tepui_address }}"
# If empty, logs go only to the journal.
mesos_log_dir: ""

mesos_cluster_name: tepui
mesos_master_work_dir: /var/lib/tepui/master
mesos_master_offer_timeout: 30secs
mesos_authenticate_http: true
# A second operator, which exists only if it has a password.
mesos_username: admin
mesos_password: ""
# Further flags, as {NAME: VALUE}. They take precedence, and null removes a flag.
mesos_master_flags: {}

mesos_slave_port: 5051
mesos_slave_work_dir: /var/lib/tepui/agent
# Process tasks would end whenever the agent's container is replaced.
mesos_containerizers: "{{ 'docker' if tepui_in_container | bool else 'docker,mesos' }}"
mesos_executor_registration_timeout: 10mins
# The secret of this agent's own port. Clients do not need it, because they read through the masters.
mesos_slave_port_secret: >-
  {{ lookup('password', tepui_generated % ('port-' ~ tepui_address)) if tepui_secrets_dir
     else ('port:' ~ tepui_address ~ ':' ~ tepui_agent_secret) | hash('sha256') }}
# The accounts of that port, as {NAME: SECRET}. `tepui exec` needs the operator's name here, but not the password.
mesos_slave_accounts: >-
  {{ dict(([tepui_operator_name] + ([mesos_username] if mesos_password else [])) | product([mesos_slave_port_secret])) }}
mesos_slave_flags: {}

# Whether to install the distribution's CNI plugins, which virtual networks need.
mesos_standard_cni_plugins: false
# Files on the controller: further CNI plugins, and templates of CNI configurations.
mesos_cni_plugins: []
mesos_cni_configs: []
mesos_cni_config_dir: /etc/cni/tepui.d
# The program of a Docker volume plugin on the controller, and the arguments that run it in the foreground.
mesos_volume_plugin: ""
mesos_volume_plugin_arguments: []
# Its configuration, as {PATH_ON_THE_AGENT: FILE_ON_THE_CONTROLLER}.
mesos_volume_plugin_files: {}
