---
# `latest` was the tag of an image. It stands for a fixed release, so that a run does not upgrade Consul by surprise.
consul_release: "{{ '1.16.3' if consul_version == 'latest' else consul_version }}"
consul_release_url: https://releases.hashicorp.com/consul/{{ consul_release }}/consul_{{ consul_release }}
consul_is_zip: "{{ (consul_binary or consul_url) is search('[.]zip([?]|$)') }}"
consul_dir: /etc/tepui/consul-agent
consul_settings:
  server: "{{ consul_mode == 'server' }}"
  datacenter: "{{ consul_dc }}"
  domain: "{{ consul_domain }}"
  data_dir: /var/lib/consul
  bind_addr: "{{ consul_bind_addr }}"
  advertise_addr: "{{ consul_advertise }}"
  client_addr: 127.0.0.1
  retry_join: "{{ (consul_servers_list + [consul_join_ip | default('')]) | select | unique | list }}"
  encrypt: "{{ (tepui_gossip_secret | string | hash('sha256'))[:32] | b64encode }}"
  ca_file: "{{ tepui_ca_file }}"
  cert_file: "{{ consul_dir }}/tls-cert.pem"
  key_file: "{{ consul_dir }}/tls-key.pem"
  verify_incoming_rpc: true
  verify_outgoing: true
  verify_server_hostname: true
  disable_update_check: true
  # A restart must not change the membership.
  leave_on_terminate: false
  # Names keep resolving while the servers elect a leader.
  dns_config: {allow_stale: true}
