---
# server or agent
consul_mode: "{{ 'server' if tepui_address in consul_servers_list else 'agent' }}"
consul_dc: dc1
consul_servers_group: consul_servers
# The servers' addresses: consul_servers, that group, or the masters.
consul_servers_list: >-
  {{ consul_servers | default(groups[consul_servers_group] | default([]) | map('extract', tepui_addresses) | list)
     | default(tepui_masters, true) | map('regex_replace', '^127[.]0[.]0[.]1$', tepui_address) | list }}
consul_bootstrap_expect: "{{ consul_servers_list | length }}"
consul_advertise: "{{ tepui_address }}"
consul_bind_addr: "{{ tepui_address }}"
# Further keys of Consul's configuration. They take precedence.
consul_config: {}

# The program: a path on the controller, or else the URL of a zip archive or of the program itself, with its checksum.
consul_binary: ""
consul_version: latest
consul_url: "{{ consul_release_url }}_linux_{{ 'arm64' if ansible_facts.architecture == 'aarch64' else 'amd64' }}.zip"
consul_checksum: "sha256:{{ consul_release_url }}_SHA256SUMS"

# Whether the servers run `tepui consul`, and its further flags.
consul_bridge: true
consul_bridge_flags: {}
