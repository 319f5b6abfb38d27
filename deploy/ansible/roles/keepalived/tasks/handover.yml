---
- name: Install iptables for the handover of the virtual IP
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: packages
  vars:
    packages: {Debian: [iptables], RedHat: [iptables]}

- name: Install the handover script
  ansible.builtin.copy:
    src: tepui-vip-handover.sh
    dest: /usr/local/sbin/tepui-vip-handover
    mode: "0755"

- name: Run it whenever the balancer stops
  ansible.builtin.copy:
    content: |
      # Managed by Ansible.
      [Service]
      {% if not has_plus_prefix | bool %}
      PermissionsStartOnly=yes
      {% endif %}
      {% if not tepui_in_container | default(false) | bool %}
      # Replaces the unit's own handover, so that clients wait only once.
      ExecStop=
      {% endif %}
      ExecStop={{ script }} hold {{ address }} {{ load_balancer_health_url }}
      ExecStopPost={{ script }} release {{ address }}
    dest: /etc/systemd/system/tepui-lb.service.d/handover.conf
    mode: "0644"
  vars:
    address: "{{ keepalived_virtual_ip.split('/')[0] }}"
    # `+` runs a command as root. The systemd of CentOS 7 lacks it.
    has_plus_prefix: "{{ not (ansible_facts.os_family == 'RedHat' and ansible_facts.distribution_major_version == '7') }}"
    script: "-{{ '+' if has_plus_prefix | bool else '' }}/usr/local/sbin/tepui-vip-handover"
