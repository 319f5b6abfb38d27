---
# Removes the hosts and groups in remove_hosts, whether or not they are up. Delete them from the inventory afterwards.
- name: Check the request
  hosts: all
  gather_facts: false
  any_errors_fatal: true
  vars:
    patterns: "{{ ([remove_hosts | default('')] | flatten | join(',')).split(',') | map('trim') | select | list }}"
    leaving: "{{ query('inventory_hostnames', patterns | join(',')) if patterns else [] }}"
  tasks:
    - name: Check remove_hosts
      ansible.builtin.fail:
        msg: "{{ problem | trim }}"
      when: problem is truthy
      run_once: true # noqa: run-once[task]
      vars:
        unknown: "{{ patterns | difference(groups.all + groups | list) }}"
        problem: >-
          {% if not patterns %}
          Name the hosts or groups to remove, as in -e remove_hosts=10.0.0.21,10.0.0.22.
          {% elif unknown %}
          remove_hosts names {{ unknown | join(', ') }}, which the inventory lacks. Keep a host there until it is removed.
          {% elif ansible_limit is defined %}
          Run without --limit. Only the hosts in remove_hosts are changed.
          {% elif not groups.mesos_masters | difference(leaving) %}
          remove_hosts includes every master. Add the new masters first.
          {% endif %}

    - name: Tell the leaving hosts from the others
      ansible.builtin.group_by:
        key: hosts_{{ 'leaving' if inventory_hostname in leaving else 'staying' }}
      changed_when: false

- name: Find out which hosts are up
  hosts: hosts_leaving:mesos_masters
  become: true
  gather_facts: false
  tasks:
    - name: Gather facts
      ansible.builtin.setup:
        gather_subset: ["!all", "!min", network, distribution, pkg_mgr]
      register: contact
      ignore_unreachable: true

    - name: Record whether the host is up
      ansible.builtin.group_by:
        key: hosts_{{ 'down' if contact is unreachable else 'up' }}
      changed_when: false

- name: Move the tasks away, and shrink the Raft membership
  hosts: mesos_masters:&hosts_staying:&hosts_up
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Leave this to the first master
      ansible.builtin.meta: end_host
      when: inventory_hostname != ansible_play_hosts_all[0]

    - name: Find the cluster's addresses
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    - name: Check the host's membership
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: membership

    - name: List the masters
      ansible.builtin.import_tasks: tasks/members.yml

    - name: List the agents
      ansible.builtin.command: "{{ tepui_cli }} agent list --json"
      register: agent_list
      changed_when: false
      check_mode: false

    - name: Select the leaving masters and agents
      ansible.builtin.set_fact:
        leaving_masters: "{{ cluster_members | selectattr('raft_address', 'match', pattern) | sort(attribute='connected') }}"
        leaving_agents: "{{ agent_list.stdout | from_json | selectattr('address', 'match', pattern) | list }}"
      vars:
        pattern: "({{ groups.hosts_leaving | map('extract', tepui_addresses) | map('regex_escape') | join('|') }}):"

    # A host that is down has no facts, so its address is known only if the inventory gives it.
    - name: Require the address of each leaving host
      ansible.builtin.assert:
        that: tepui_addresses[item] is match(tepui_ipv4_pattern)
        fail_msg: "{{ item }} is down. Set its tepui_address in the inventory."
        quiet: true
      loop: "{{ groups.hosts_leaving }}"

    - name: Keep tasks from moving to another leaving agent
      ansible.builtin.command: "{{ tepui_cli }} agent deactivate {{ item }}"
      loop: "{{ leaving_agents | selectattr('state', 'eq', 'active') | map(attribute='id') | list }}"
      changed_when: true

    - name: Drain the agents gracefully, one at a time
      ansible.builtin.command: >-
        {{ tepui_cli }} agent drain --migrate --deadline {{ remove_drain_deadline | default('10m') | quote }} --yes {{ item }}
      loop: "{{ leaving_agents | selectattr('state', 'in', ['active', 'deactivated', 'draining']) | map(attribute='id') | list }}"
      when: not tepui_join | bool
      changed_when: true

    # Those that are down go first. The leader refuses a removal that would leave no quorum.
    - name: Remove the masters from the Raft membership
      ansible.builtin.command: "{{ tepui_cli }} master remove --yes {{ item }}"
      loop: "{{ leaving_masters | map(attribute='raft_address') | list }}"
      when: not tepui_join | bool
      changed_when: true

    # Status 3 means that the host is no member, as after an earlier run.
    - name: Remove the hosts that have joined, first those that are down
      ansible.builtin.command: >-
        {{ join_cli }} host remove --deadline {{ remove_drain_deadline | default('10m') | quote }} {{ tepui_addresses[item] }}
      loop: "{{ groups.hosts_leaving | difference(groups.hosts_up) + groups.hosts_leaving | intersect(groups.hosts_up) }}"
      when: tepui_join | bool
      register: host_removal
      changed_when: host_removal.rc == 0
      failed_when: host_removal.rc not in [0, 3]

    - name: Record that the hosts may stop
      ansible.builtin.group_by:
        key: hosts_coordinator
      changed_when: false

- name: Stop the leaving hosts
  hosts: hosts_leaving
  serial: 1
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Require that a master has released the host
      ansible.builtin.assert:
        that: "'hosts_coordinator' in groups"
        fail_msg: None of the remaining masters is up. Start one, and run this playbook again.
        quiet: true

    - name: Wait until the host has given up its identity
      ansible.builtin.wait_for:
        path: /etc/tepui/host/host.json
        state: absent
        msg: The host has not learned of its removal. Start its unit tepui-host, and run this playbook again.
      when: contact is reachable and tepui_join | default(false) | bool

    - name: Stop the services, and delete the secrets
      ansible.builtin.script: files/retire-host.sh
      register: retirement
      changed_when: "'stopped' in retirement.stdout"
      when: contact is reachable

- name: Finish the removal
  hosts: hosts_coordinator
  become: true
  gather_facts: false
  tasks:
    - name: Load the shared variables
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    - name: Mark the agents gone
      ansible.builtin.command: "{{ tepui_cli }} agent gone --yes {{ item }}"
      loop: "{{ leaving_agents | map(attribute='id') | list }}"
      when: not tepui_join | bool
      changed_when: true

    - name: Say what remains to do
      ansible.builtin.debug:
        msg: >-
          Delete {{ groups.hosts_leaving | join(', ') }} from the inventory.
          {{ 'Then run tepui.cluster.cluster, so that the other hosts forget the address.'
             if groups.hosts_leaving | difference(groups.mesos_slaves | default([])) or leaving_masters else '' }}
