---
- name: Configure dnsmasq
  ansible.builtin.template:
    src: resolver.service.j2
    dest: /etc/systemd/system/tepui-resolver.service
    mode: "0644"

- name: Run dnsmasq
  ansible.builtin.import_tasks: run.yml
  vars:
    unit_name: tepui-resolver
    unit_program: /usr/sbin/dnsmasq

- name: Put dnsmasq first in resolv.conf
  ansible.builtin.blockinfile:
    path: /etc/resolv.conf
    block: |
      {% for address in tepui_resolver_addresses %}
      nameserver {{ address }}
      {% endfor %}
    insertbefore: BOF
    # In a container, the file is a mount point and cannot be replaced.
    unsafe_writes: true
  when: not tepui_host.resolved

- name: Make dhclient keep dnsmasq first
  ansible.builtin.blockinfile:
    path: /etc/dhcp/dhclient.conf
    block: prepend domain-name-servers {{ tepui_resolver_addresses | join(', ') }};
  when: tepui_host.dhclient and not tepui_host.resolved

- name: Configure the service that manages resolv.conf
  when: tepui_host.resolved or tepui_host.network_manager
  vars:
    managers:
      systemd-resolved:
        dir: /etc/systemd/resolved.conf.d
        # DNS= adds to a list in which any server's NXDOMAIN is final. So this file sorts last, and clears the list.
        file: zz-tepui.conf
        text: |
          [Resolve]
          {% if tepui_host.resolved_servers is not none %}
          DNS=
          {% endif %}
          DNS={{ tepui_resolver_addresses | join(' ') }}
          Domains=~{{ consul_domain }} ~{{ tepui_dns_domain }}
        state: restarted
      NetworkManager:
        dir: /etc/NetworkManager/conf.d
        file: tepui.conf
        text: |
          [main]
          dns=none
        state: reloaded
    manager: "{{ 'systemd-resolved' if tepui_host.resolved else 'NetworkManager' }}"
  block:
    - name: Create its configuration directory
      ansible.builtin.file:
        path: "{{ managers[manager].dir }}"
        state: directory
        mode: "0755"

    - name: Remove the file that earlier releases wrote
      ansible.builtin.file:
        path: /etc/systemd/resolved.conf.d/tepui.conf
        state: absent

    - name: Write its configuration
      ansible.builtin.copy:
        content: "{{ managers[manager].text }}"
        dest: "{{ managers[manager].dir }}/{{ managers[manager].file }}"
        mode: "0644"
      register: tepui_resolver_manager

    - name: Apply its configuration # noqa: no-handler (later tasks need the names)
      ansible.builtin.systemd:
        name: "{{ manager }}"
        state: "{{ managers[manager].state }}"
      when: tepui_resolver_manager is changed
