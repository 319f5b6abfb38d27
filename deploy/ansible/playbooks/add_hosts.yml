---
# Adds the hosts that are new in the inventory to a running cluster. To add only agents, --limit may name just those.
- name: Check that the cluster runs
  hosts: mesos_masters
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Find the cluster's addresses
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    - name: Ask each master for the leader
      ansible.builtin.command: "{{ tepui_cli }} master list"
      register: leader_reply
      changed_when: false
      failed_when: false
      check_mode: false

    # Otherwise new masters would wait for the others, or form a second cluster.
    - name: Require a leader
      ansible.builtin.assert:
        that: ansible_play_hosts | map('extract', hostvars, 'leader_reply') | selectattr('rc', 'eq', 0) | list | length > 0
        fail_msg: >-
          None of {{ ansible_play_hosts | join(', ') }} reaches a leader. Run without --limit to add a master,
          repair the cluster if it is down, or run tepui.cluster.cluster to create one.
        quiet: true

# A new master finds the cluster among its --peers and joins it. Hosts whose list of masters changes restart in turn.
- name: Install the new hosts, and update the others
  ansible.builtin.import_playbook: cluster.yml

- name: Wait for the new masters
  hosts: mesos_masters
  become: true
  gather_facts: false
  tasks:
    - name: Load the shared variables
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    - name: Wait until this master votes
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members_required: ["{{ tepui_address }}"]
        members_wait: 600
