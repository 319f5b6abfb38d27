---
- name: Run the DNS server
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  vars:
    component: dns
    component_required: {tepui_dns_secret: "{{ tepui_dns_secret }}"}
    component_files: {credential.json: "{{ {'principal': 'dns', 'secret': tepui_dns_secret | string} | to_json }}"}
    component_directories: [/var/lib/tepui/dns]
    component_url: http://{{ tepui_address }}:{{ dns_http_port }}/health
    component_flags: "{{ server_flags | combine(dns_flags) }}"
    server_flags:
      listen: "{{ tepui_address }}"
      port: "{{ tepui_dns_port }}"
      http_port: "{{ dns_http_port }}"
      domain: "{{ tepui_dns_domain }}"
      ttl: "{{ dns_ttl }}"
      # Each host's dnsmasq sends only the cluster's domain here.
      resolvers: none
