---
# Variables that all roles share. Relative paths start at the directory in which Ansible runs.

# package or container
tepui_install_method: package
# The deb or rpm: a path on the controller, or a URL. If empty, the package must be installed already.
tepui_package: ""
# For a URL: sha256:HEX, or sha256:URL of a SHA256SUMS file.
tepui_package_checksum: ""
# The images are [REGISTRY/]tepui/COMPONENT:TAG. Name a registry, or an archive of `docker save` on the controller.
tepui_image_registry: ""
tepui_image_archive: ""
tepui_image_tag: 0.3.0
# Whether hosts get their identities from `tepui init` and `tepui join`. Set it for all hosts, before the first run.
tepui_join: false

# The IPv4 address at which other hosts reach this one.
tepui_address: "{{ mesos_ip | default(tepui_addresses[inventory_hostname]) }}"
# The masters' addresses. Without inventory groups, set mesos_masters_list.
tepui_masters: >-
  {{ mesos_masters_list
     | default(groups.mesos_masters | default([]) | map('extract', tepui_addresses) | list, true)
     | default(zookeeper_peers | default(marathon_lb_mesos_servers | default(consul_servers | default([]))), true)
     | map('regex_replace', '^127[.]0[.]0[.]1$', tepui_address) | list }}
mesos_master_port: 5050
tepui_raft_port: 5052
# `tepui doctor` expects the DNS servers of hosts that have joined on port 53.
tepui_dns_port: "{{ 53 if tepui_join | bool else 8053 }}"
tepui_dns_domain: mesos
consul_domain: consul
service_discovery: "{{ 'dns' if tepui_join | bool else 'consul' }}"

marathon_enable_ssl: true
marathon_http_port: "{{ marathon_port | default(8080) }}"
marathon_https_port: 8443
chronos_enable_ssl: true
chronos_http_port: "{{ chronos_port | default(4400) }}"
chronos_https_port: 4443

# Whether to apply the docker role. From packages, masters and balancers need no Docker.
tepui_manage_docker: >-
  {{ tepui_install_method == 'container' or 'mesos_slaves' in group_names
     or group_names | intersect(['mesos_masters', 'load_balancers', 'autoscalers']) | length == 0 }}
# Whether to run dnsmasq, and to point the host and its containers at it for the consul and mesos domains.
tepui_manage_resolver: true

# Where the controller keeps what it generates. If empty, nothing is generated, and each host must be given the secrets that
# the comments below name for it.
tepui_secrets_dir: "{{ inventory_dir ~ '/.tepui-secrets' if inventory_dir | default('') not in ['', 'None', none] else '' }}"

# Masters and schedulers. This account may do everything, also in both schedulers.
tepui_operator_name: operator
tepui_operator_secret: "{{ lookup('password', tepui_generated % 'operator') if tepui_secrets_dir else '' }}"
# Masters, and the hosts of each component.
tepui_agent_secret: "{{ lookup('password', tepui_generated % 'agent') if tepui_makes_identities | bool else '' }}"
tepui_marathon_secret: "{{ lookup('password', tepui_generated % 'marathon') if tepui_makes_identities | bool else '' }}"
tepui_chronos_secret: "{{ lookup('password', tepui_generated % 'chronos') if tepui_makes_identities | bool else '' }}"
tepui_dns_secret: "{{ lookup('password', tepui_generated % 'dns') if tepui_makes_identities | bool else '' }}"
tepui_consul_secret: "{{ lookup('password', tepui_generated % 'consul') if tepui_makes_identities | bool else '' }}"
tepui_lb_secret: "{{ lookup('password', tepui_generated % 'lb') if tepui_makes_identities | bool else '' }}"
tepui_autoscaler_secret: "{{ lookup('password', tepui_generated % 'autoscaler') if tepui_secrets_dir else '' }}"
tepui_spark_secret: "{{ lookup('password', tepui_generated % 'spark') if tepui_secrets_dir else '' }}"
# Every host with Consul. Any text; the gossip key is derived from it.
tepui_gossip_secret: "{{ lookup('password', tepui_generated % 'gossip') if tepui_secrets_dir else '' }}"
# Further accounts on the masters, for other frameworks: {NAME: SECRET}.
tepui_accounts: {}
# Whether the playbook `cluster` turns teams on. It never turns them off.
tepui_teams: "{{ tepui_join }}"

# Every host. PEM text. The key is used on the controller only, and is not written to disk if it is given here.
tepui_ca_certificate: "{{ lookup('file', tepui_secrets_path ~ '/ca.pem') if tepui_makes_identities | bool else '' }}"
tepui_ca_key: "{{ lookup('file', tepui_secrets_path ~ '/ca.key') if tepui_makes_identities | bool else '' }}"
# Masters: a second CA for the Raft port, or else a shared key, which authenticates but does not encrypt.
tepui_raft_ca_certificate: "{{ lookup('file', tepui_secrets_path ~ '/raft-ca.pem') if tepui_makes_identities | bool else '' }}"
tepui_raft_ca_key: "{{ lookup('file', tepui_secrets_path ~ '/raft-ca.key') if tepui_makes_identities | bool else '' }}"
tepui_cluster_key: ""
# Further host names and addresses for this host's certificates.
tepui_certificate_names: []
tepui_certificate_days: 825
# A host that trusts another CA is refused, because that usually means that tepui_secrets_dir is not the cluster's.
tepui_replace_ca: false

# Further arguments of `docker run` for each component, such as {agent: [--volume=/data:/data]}.
tepui_container_options: {}
