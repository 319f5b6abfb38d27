---
# Sets up one host of a cluster with the roles of tepui.cluster. The TOSCA types and the Heat template both run it.
# Most inputs are variables of the roles. The others are node_role, enable_chronos, enable_consul_sd, role_variables,
# master_secret, and those of the autoscaler that start with elastic_.
- name: Set up a Tepui host
  hosts: localhost
  connection: local
  become: true
  vars:
    node_roles:
      master: [consul, mesos, marathon, chronos, dns]
      agent: [consul, mesos]
      balancer: [consul, load_balancer, keepalived]
      autoscaler: [autoscaler]
    node_role_is_off:
      consul: "{{ not enable_consul_sd | bool }}"
      chronos: "{{ not enable_chronos | default(true) | bool }}"
      keepalived: "{{ not keepalived_virtual_ip | default('') }}"
  tasks:
    # Not every orchestrator applies the constraints of a template.
    - name: Check the secrets
      ansible.builtin.assert:
        that: lookup('vars', item) | string | length >= 32
        fail_msg: "{{ item }} is shorter than 32 characters. Create it with `openssl rand -hex 32`."
        quiet: true
      loop: [master_secret, tepui_agent_secret, tepui_lb_secret, tepui_gossip_secret]
      when: node_role == 'master'

    - name: Find this host's address on the route to the masters
      ansible.builtin.command:
        argv: [ip, -json, route, get, "{{ mesos_masters_list[0] }}"]
      register: node_route
      changed_when: false

    - name: Use the given secrets, since the hosts share no controller
      ansible.builtin.set_fact:
        tepui_secrets_dir: ""
        tepui_address: "{{ (node_route.stdout | from_json)[0].prefsrc }}"
        tepui_manage_docker: "{{ node_role == 'agent' or role_variables.tepui_install_method | default('') == 'container' }}"
        mesos_install_mode: "{{ 'master' if node_role == 'master' else 'slave' }}"
        service_discovery: "{{ 'consul' if enable_consul_sd | bool else '' }}"

    - name: Derive the secrets that only masters know
      ansible.builtin.set_fact:
        "tepui_{{ item }}": "{{ (item ~ ':' ~ master_secret) | hash('sha256') }}"
      loop: [cluster_key, operator_secret, marathon_secret, chronos_secret, dns_secret, consul_secret]
      when: node_role == 'master'
      no_log: true

    - name: Derive the autoscaler's secret
      ansible.builtin.set_fact:
        tepui_autoscaler_secret: "{{ ('autoscaler_secret:' ~ master_secret) | hash('sha256') }}"
      when: node_role in ['master', 'autoscaler']
      no_log: true

    - name: Describe a pool of OpenStack servers, each of which runs this playbook as an agent
      ansible.builtin.set_fact:
        autoscaler_packages: [python3-openstackclient]
        autoscaler_spare: "{{ elastic_spare }}"
        # One expression, because Ansible before 2.19 turns a templated number into a string.
        autoscaler_pools: >-
          {{ [{'name': 'workers', 'resources': elastic_resources, 'min': elastic_min | int, 'max': elastic_max | int, 'provider': provider}] }}
        autoscaler_files:
          clouds.yaml: "{{ {'clouds': {'openstack': elastic_cloud}} | to_nice_yaml }}"
          setup.sh: |
            export HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive
            apt-get update
            apt-get install -y --no-install-recommends ansible-core curl python3-apt
            cd "$(mktemp -d)"
            curl -fsSL --retry 5 -o node.yml {{ elastic_playbook_url | quote }}
            ansible-galaxy collection install {{ elastic_collection_url | quote }}
            echo {{ agent_inputs | to_json | b64encode }} | base64 -d >inputs.json
            ansible-playbook --extra-vars @inputs.json node.yml
      vars:
        provider:
          type: command
          create: &script [python3, /usr/share/tepui/autoscaler/openstack_servers.py]
          delete: *script
          list: *script
          timeout: 10m
          parameters:
            clouds_file: /etc/tepui/autoscaler/clouds.yaml
            cloud: openstack
            create_flags: "{{ elastic_server_flags }}"
            setup: /etc/tepui/autoscaler/setup.sh
        agent_inputs:
          node_role: agent
          tepui_package: "{{ tepui_package }}"
          tepui_ca_certificate: "{{ tepui_ca_certificate }}"
          tepui_ca_key: "{{ tepui_ca_key }}"
          tepui_gossip_secret: "{{ tepui_gossip_secret }}"
          tepui_agent_secret: "{{ tepui_agent_secret }}"
          enable_consul_sd: "{{ enable_consul_sd }}"
          mesos_masters_list: "{{ mesos_masters_list }}"
          mesos_username: "{{ mesos_username }}"
          role_variables: "{{ role_variables | dict2items | rejectattr('key', 'match', 'autoscaler_') | items2dict }}"
      when: node_role == 'autoscaler'
      no_log: true

    # An agent needs an operator's name for `tepui exec`. Only the masters check the password.
    - name: Give the agent's port an account without the operator's password
      ansible.builtin.set_fact:
        mesos_slave_accounts: "{{ {mesos_username: ('port:' ~ tepui_agent_secret) | hash('sha256')} }}"
      when: node_role == 'agent'
      no_log: true

    - name: Set further variables of the roles
      ansible.builtin.set_fact:
        "{{ item.key }}": "{{ item.value }}"
      loop: "{{ role_variables | dict2items }}"
      no_log: true

    # Heat passes its inputs as extra variables, which nothing overrides.
    - name: Check that the further variables took effect
      ansible.builtin.assert:
        that: lookup('vars', item) == role_variables[item]
        fail_msg: "role_variables: the template itself sets {{ item }}. Remove it, or change the template."
        quiet: true
      loop: "{{ role_variables | list }}"

    - name: Apply the roles
      ansible.builtin.include_role:
        name: tepui.cluster.{{ node_next_role }}
      loop: "{{ node_roles[node_role] }}"
      loop_control:
        loop_var: node_next_role
      when: not node_role_is_off[node_next_role] | default(false) | bool
