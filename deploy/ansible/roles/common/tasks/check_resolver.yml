---
# Checks that the host's resolver reaches the cluster's DNS, if a master runs it.
- name: Find the cluster's addresses
  ansible.builtin.import_tasks: addresses.yml

- name: Check the resolver
  when: tepui_manage_resolver | bool and not ansible_check_mode
  block:
    - name: Look for DNS on the masters
      ansible.builtin.wait_for:
        host: "{{ item }}"
        port: "{{ tepui_dns_port }}"
        connect_timeout: 2
        timeout: 2
      loop: "{{ tepui_masters }}"
      register: tepui_dns_servers
      failed_when: false

    - name: Resolve the leader's name
      ansible.builtin.command:
        argv: [getent, ahostsv4, "leader.{{ tepui_dns_domain }}"]
      register: tepui_leader_lookup
      until: tepui_leader_lookup.rc == 0
      retries: 30
      delay: 2
      changed_when: false
      ignore_errors: true
      when: tepui_dns_servers.results | selectattr('state', 'defined') | selectattr('state', 'eq', 'started') | list | length > 0

    - name: Require the leader's name
      ansible.builtin.fail:
        msg: >-
          The cluster runs, but this host does not resolve leader.{{ tepui_dns_domain }}. Let UDP port {{ tepui_dns_port }} through
          to the masters, and check that /etc/resolv.conf or `resolvectl status` names 127.0.0.1 first. If systemd-resolved uses
          DNSOverTLS, set tepui_manage_resolver=false and forward the domain yourself.
      when: tepui_leader_lookup is failed
