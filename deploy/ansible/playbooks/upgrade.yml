---
# Upgrades a running cluster to tepui_package or tepui_image_tag, host by host. It stops at the first failure; run it again to go on.
- name: Check the cluster, and back it up
  hosts: mesos_masters
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    backup_dir: "{{ upgrade_backup_dir | default('/var/backups/tepui') }}"
  tasks:
    - name: Find the cluster's addresses
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    - name: Check the host's membership
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: membership

    - name: Require every master to be healthy
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members_required: ["{{ tepui_address }}"]

    - name: Tell the leader from the followers
      ansible.builtin.group_by:
        key: upgrade_{{ 'leader' if tepui_address == cluster_leader else 'followers' }}
      changed_when: false

    - name: Take a backup on the first master
      when: inventory_hostname == ansible_play_hosts[0]
      block:
        - name: Create the directory for backups
          ansible.builtin.file:
            path: "{{ backup_dir }}"
            state: directory
            mode: "0700"

        - name: Take the backup
          ansible.builtin.command:
            cmd: "{{ tepui_cli }} master backup --output before-upgrade-{{ now(utc=true, fmt='%Y%m%dT%H%M%SZ') }}.backup"
            chdir: "{{ backup_dir }}"
          changed_when: true

- name: Upgrade the masters, the leader last
  hosts: upgrade_followers:upgrade_leader
  serial: 1
  become: true
  gather_facts: false
  any_errors_fatal: true
  pre_tasks:
    - name: Find the leader
      ansible.builtin.import_tasks: tasks/members.yml

    - name: Transfer leadership to another master
      ansible.builtin.command: "{{ tepui_cli }} master transfer"
      when: tepui_address == cluster_leader and cluster_members | selectattr('votes') | list | length > 1
      changed_when: true
  # The role waits until the restarted master has caught up.
  roles:
    - role: tepui.cluster.mesos
      mesos_install_mode: master

- name: Upgrade the agents
  hosts: mesos_slaves
  serial: "{{ hostvars[groups.mesos_slaves[0]].upgrade_agents_at_once | default(1) }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - role: tepui.cluster.mesos
      mesos_install_mode: slave
  tasks:
    - name: Wait for the agent
      ansible.builtin.import_tasks: tasks/agent_registered.yml

# Their roles restart one host at a time, and wait until it is ready.
- name: Upgrade the Consul bridges, the schedulers, DNS, the balancers and the autoscalers
  ansible.builtin.import_playbook: cluster.yml

- name: Enable the features of the new release
  hosts: mesos_masters[0]
  become: true
  gather_facts: false
  tasks:
    - name: Load the shared variables
      ansible.builtin.import_role:
        name: tepui.cluster.common
        tasks_from: addresses

    # It cannot be undone, so a run that leaves hosts out leaves it too.
    - name: Raise the cluster version
      ansible.builtin.command: "{{ tepui_cli }} master upgrade --yes"
      when: upgrade_cluster_version | default(ansible_limit is not defined) | bool
      changed_when: true

    - name: Turn teams on, if the inventory asks for them
      ansible.builtin.import_tasks: tasks/teams.yml
      when: tepui_teams | bool and upgrade_cluster_version | default(ansible_limit is not defined) | bool
