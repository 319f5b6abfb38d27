---
# Registers consul_service with this host's Consul agent, if the consul role installed one.
- name: Look for Consul
  ansible.builtin.stat:
    path: /etc/tepui/consul-agent/consul.json
    get_checksum: false
    get_mime: false
    get_attributes: false
  register: tepui_consul_agent

- name: Define the Consul service {{ consul_service.name }}
  ansible.builtin.copy:
    content: "{{ {'service': consul_service | combine({'port': consul_service.port | int})} | to_json }}"
    dest: /etc/consul.d/{{ consul_service.name }}.json
    mode: "0644"
  register: tepui_consul_service
  when: tepui_consul_agent.stat.exists

- name: Reload Consul # noqa: no-handler (a handler would be lost if a later role fails)
  ansible.builtin.systemd:
    name: consul
    state: reloaded
  when: tepui_consul_service is changed
