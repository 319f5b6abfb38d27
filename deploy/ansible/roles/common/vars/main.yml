---
tepui_in_container: "{{ tepui_install_method == 'container' }}"
tepui_cli: "{{ '/usr/local/bin/tepui' if tepui_in_container | bool else '/usr/bin/tepui' }}"
tepui_image_prefix: "{{ tepui_image_registry ~ '/' if tepui_image_registry else '' }}tepui"
tepui_secrets_path: "{{ tepui_secrets_dir | expanduser | realpath }}"
tepui_generated: "{{ tepui_secrets_path | replace('%', '%%') }}/%s.secret length=32 chars=ascii_letters,digits"
tepui_makes_identities: "{{ tepui_secrets_dir is truthy and not tepui_join | bool }}"
tepui_ipv4_pattern: "^[0-9]+([.][0-9]+){3}$"
# Docker leaves the loopback address out of the resolv.conf of a container, which then uses the bridge.
tepui_resolver_addresses: "{{ ['127.0.0.1', tepui_host.bridge] | select | list }}"
# The global servers of systemd-resolved that dnsmasq takes over, except those that lead back to it or to Consul.
tepui_resolver_upstreams: >-
  {{ (tepui_host.resolved_servers or [])
     | reject('in', tepui_resolver_addresses + ['127.0.0.53', '127.0.0.54', '127.0.0.1#8600']) | unique | list }}
tepui_ca_file: /etc/tepui/ca.pem
tepui_ca_text: "{{ tepui_ca_certificate | trim }}\n"

tepui_master_list: "{{ tepui_masters | product([mesos_master_port]) | map('join', ':') | join(',') }}"
tepui_master_flag: "{{ 'file:///etc/tepui/masters' if tepui_join | bool else tepui_master_list }}"
tepui_marathon_servers: "{{ groups.marathon_servers | default([]) | map('extract', tepui_addresses) | list or tepui_masters }}"
tepui_marathon_port: "{{ marathon_https_port if marathon_enable_ssl | bool else marathon_http_port }}"
tepui_chronos_servers: "{{ groups.chronos_servers | default([]) | map('extract', tepui_addresses) | list or tepui_masters }}"
tepui_chronos_port: "{{ chronos_https_port if chronos_enable_ssl | bool else chronos_http_port }}"
# The virtual IP, as a list that may be empty. It is often set for the balancers' group only.
tepui_virtual_ips: >-
  {{ ([keepalived_virtual_ip] if keepalived_virtual_ip is defined else
      groups.load_balancers | default([]) | map('extract', hostvars, 'keepalived_virtual_ip') | select('defined'))
     | map('regex_replace', '/.*', '') | unique | list }}

# A role describes its component to component.yml with these variables:
#   component               master, agent, marathon, chronos, dns, consul, lb or autoscaler
#   component_required      {VARIABLE: VALUE} for the secrets that must not be empty
#   component_flags         {NAME: VALUE}
#   component_files         {NAME: TEXT}, written to component_dir
#   component_accounts      {NAME: SECRET}, written to accounts.json
#   component_names         what its certificate names besides the host
#   component_directories   the directories that it writes to
#   component_url           responds with 200 when it is ready
component_unit: tepui-{{ component }}
component_dir: /etc/tepui/{{ component }}
component_image: "{{ tepui_image_prefix }}/{{ component }}:{{ tepui_image_tag }}"
component_owner: "{{ 'root' if component == 'agent' else '65532' if tepui_in_container | bool else component_unit }}"
# The others are commands of the client, which read only their connection settings from the environment.
component_is_server: "{{ component in ['master', 'agent', 'marathon', 'chronos'] }}"
# Whether `tepui join` gives it its identity, and starts it for the first time.
component_joins: "{{ tepui_join | bool and component != 'autoscaler' }}"
component_set_flags: >-
  {{ component_flags | dict2items | rejectattr('value', 'none') | rejectattr('key', 'in', tepui_join_flags if component_joins | bool else [])
     | items2dict }}
component_tls_flags:
  tls_cert_file: "{{ component_dir }}/tls-cert.pem"
  tls_key_file: "{{ component_dir }}/tls-key.pem"
  tls_ca_file: "{{ tepui_ca_file }}"

unit_arguments: >-
  {{ [unit_name, unit_program, unit_config | default(''), unit_url | default(''),
      unit_address | default(tepui_address if tepui_addresses is defined else '')]
     | map('quote') | join(' ') }}

# With tepui_join, `tepui join` sets these flags, or makes them unnecessary.
tepui_join_flags: [peers, credential, cluster_key_file, mesos_authentication_principal, mesos_authentication_secret_file,
                   tls_ca_file, tls_cert_file, tls_key_file, peer_tls_ca_file, peer_tls_cert_file, peer_tls_key_file]
join_cli: "{{ tepui_cli }} --context tepui-host --json --yes"
join_names: >-
  {{ (['leader.' ~ tepui_dns_domain, 'master.' ~ tepui_dns_domain] + tepui_virtual_ips + tepui_certificate_names) | map('lower') | list
     if join_component == 'master' else [] }}
join_options: --components {{ join_component }} --address {{ tepui_address }} {{ '--names ' ~ join_names | join(',') | quote if join_names else '' }}
join_answering_masters: "{{ tepui_join_replies.results | selectattr('rc', 'defined') | rejectattr('rc') | map(attribute='item') | list }}"
join_master: "{{ (join_answering_masters + groups.mesos_masters) | first }}"
