---
- name: Check the settings of the virtual IP
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if keepalived_virtual_ip | default('') is not match('^[0-9]+([.][0-9]+){3}(/[0-9]+)?$') %}
      Set keepalived_virtual_ip to an unused IPv4 address in the balancers' subnet.
      {% elif load_balancer_health_url is not defined %}
      The balancer runs keepalived, so apply the load_balancer role before this one.
      {% endif %}

- name: Create the directory for the balancer's drop-ins
  ansible.builtin.file:
    path: /etc/systemd/system/tepui-lb.service.d
    state: directory
    mode: "0755"

- name: Give the balancer the virtual IP
  ansible.builtin.copy:
    content: |
      # Managed by Ansible.
      [Service]
      Environment="TEPUI_VIP_FLAGS={{ flags | select | join(' ') }}"
      {% if not tepui_in_container | bool %}
      ExecStart=
      ExecStart=/usr/bin/tepui lb --work_dir=/var/lib/tepui/lb $TEPUI_FLAGS $TEPUI_VIP_FLAGS
      {% endif %}
    dest: /etc/systemd/system/tepui-lb.service.d/vip.conf
    mode: "0644"
  vars:
    flags:
      - --vip={{ keepalived_virtual_ip }}
      - --vip_priority={{ keepalived_priority }}
      - --vip_router_id={{ keepalived_router_id }}
      - "{{ '--vip_interface=' ~ keepalived_interface if keepalived_interface else '' }}"
      - "{{ '--vip_peers=' ~ load_balancers_list | join(',') if keepalived_unicast | bool and load_balancers_list | length > 1 else '' }}"

- name: Hand the address over without failed requests
  ansible.builtin.import_tasks: handover.yml

- name: Run the balancer with it
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: run_component
  vars:
    component: lb
    component_url: "{{ load_balancer_health_url }}"
