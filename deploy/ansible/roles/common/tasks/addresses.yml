---
- name: Gather facts
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", network, distribution, pkg_mgr]
  when: ansible_facts.default_ipv4 is not defined or ansible_facts.pkg_mgr is not defined

- name: Gather the addresses of masters and balancers outside this play
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", network]
  loop: "{{ groups | dict2items | selectattr('key', 'in', server_groups) | map(attribute='value') | flatten | unique }}"
  when: hostvars[item].ansible_facts.default_ipv4 is not defined and hostvars[item].tepui_address is not defined
  delegate_to: "{{ item }}"
  delegate_facts: true
  ignore_unreachable: true
  run_once: true
  vars:
    server_groups: [mesos_masters, consul_servers, marathon_servers, chronos_servers, load_balancers]

- name: Record each host's address
  ansible.builtin.set_fact:
    tepui_addresses: >-
      {%- set addresses = {} -%}
      {%- for name in groups.all | union(ansible_play_batch) -%}
      {%-   set host = hostvars[name] -%}
      {%-   set _ = addresses.update({name: host.tepui_address | default(host.mesos_ip)
              | default(host.ansible_facts.default_ipv4.address) | default(host.ansible_host) | default(name)}) -%}
      {%- endfor -%}
      {{ addresses }}
  run_once: true
