---
- name: Prepare all hosts, and run Consul
  hosts: mesos_masters:mesos_slaves:load_balancers
  become: true
  gather_facts: false
  vars:
    tepui_playbook_joins: true
  roles:
    - role: tepui.cluster.common
    - role: tepui.cluster.consul
      when: service_discovery == 'consul'

- name: Run the masters, the schedulers and DNS
  hosts: mesos_masters
  become: true
  gather_facts: false
  roles:
    - role: tepui.cluster.mesos
      mesos_install_mode: master
    - role: tepui.cluster.marathon
      when: tepui_address in tepui_marathon_servers
    - role: tepui.cluster.chronos
      when: tepui_address in tepui_chronos_servers
    - role: tepui.cluster.dns
  tasks:
    - name: Join the cluster
      ansible.builtin.include_role:
        name: tepui.cluster.common
        tasks_from: join
      when: tepui_join | bool
      vars:
        join_component: master

    - name: Give DNS the settings that the host has got by joining
      ansible.builtin.include_role:
        name: tepui.cluster.dns
      when: tepui_join | bool and tepui_join_missing.stdout is truthy

    - name: Give the operator a context on the controller
      ansible.builtin.include_role:
        name: tepui.cluster.mesos
        tasks_from: joined_context
      when: tepui_join | bool

    - name: Wait for the schedulers
      ansible.builtin.command: "{{ tepui_cli }} {{ item }} list"
      loop: [service, job]
      register: scheduler_list
      until: scheduler_list is success
      retries: 30
      delay: 1
      changed_when: false
      run_once: true # noqa: run-once[task]

    # An upgrade does this last.
    - name: Turn teams on, if the inventory asks for them
      ansible.builtin.import_tasks: tasks/teams.yml
      when: tepui_teams | bool and 'upgrade_leader' not in groups

# One agent tries a change first, and a failure stops it from reaching the rest.
- name: Run the agents
  hosts: mesos_slaves
  # A play's keywords see no variable of the inventory, except through a host.
  serial: "{{ hostvars[groups.mesos_slaves[0]].agents_at_once | default([1, '25%']) }}"
  any_errors_fatal: true
  become: true
  gather_facts: false
  roles:
    - role: tepui.cluster.mesos
      mesos_install_mode: slave
  tasks:
    - name: Join the cluster
      ansible.builtin.include_role:
        name: tepui.cluster.common
        tasks_from: join
      when: tepui_join | bool
      vars:
        join_component: agent

    - name: Wait until the agent has registered
      ansible.builtin.import_tasks: tasks/agent_registered.yml

- name: Run the balancers
  hosts: load_balancers
  become: true
  gather_facts: false
  roles:
    - role: tepui.cluster.load_balancer
    - role: tepui.cluster.keepalived
      when: keepalived_virtual_ip is defined
  tasks:
    - name: Join the cluster
      ansible.builtin.include_role:
        name: tepui.cluster.common
        tasks_from: join
      when: tepui_join | bool
      vars:
        join_component: balancer

    - name: Give the balancer the settings that the host has got by joining
      ansible.builtin.include_role:
        name: tepui.cluster.load_balancer
      when: tepui_join | bool and tepui_join_missing.stdout is truthy

    - name: Wait until the balancer routes
      ansible.builtin.uri:
        url: "{{ load_balancer_health_url }}"
        use_proxy: false
      register: balancer_health
      until: balancer_health is success
      retries: 60
      delay: 1

    - name: Check the virtual IP
      when: keepalived_virtual_ip is defined
      vars:
        address: "{{ keepalived_virtual_ip.split('/')[0] }}"
      block:
        - name: Wait until the virtual IP answers
          ansible.builtin.wait_for:
            host: "{{ address }}"
            port: "{{ marathon_lb_ports }}"
            connect_timeout: 2
            timeout: 60

        - name: Look for the virtual IP on each balancer
          ansible.builtin.command: ip -oneline address show to {{ address }}
          register: virtual_ip_on_host
          changed_when: false
          check_mode: false

        - name: Refuse two holders of the virtual IP
          ansible.builtin.fail:
            msg: >-
              Several balancers hold {{ address }}, so they do not hear each other. Let VRRP (IP protocol 112) through their
              firewalls, and set keepalived_unicast=true if the network drops multicast.
          when: ansible_play_batch | map('extract', hostvars, ['virtual_ip_on_host', 'stdout']) | select | list | length > 1

- name: Run the autoscalers
  hosts: "{{ 'autoscalers' if 'autoscalers' in groups else '!all' }}"
  become: true
  gather_facts: false
  roles:
    - role: tepui.cluster.autoscaler

- name: Check that hosts resolve the cluster's names
  hosts: mesos_masters:mesos_slaves:load_balancers
  become: true
  gather_facts: false
  tasks:
    - name: Check the resolver
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: check_resolver

- name: Run Spark 4 and HDFS, if the inventory asks for them
  ansible.builtin.import_playbook: analytics.yml
