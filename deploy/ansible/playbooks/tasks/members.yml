---
# Sets cluster_members to the leader's list of masters, and cluster_leader to the leader's address. Runs on a master, and waits
# up to members_wait seconds until there is a leader and the masters at members_required vote and have caught up.
- name: Ask the leader for the list of masters
  ansible.builtin.command: "{{ tepui_cli }} master list --json"
  register: members_reply
  until: >-
    members_reply.rc == 0 and not members_required | default([]) | difference(
      (members_reply.stdout | from_json).masters | selectattr('connected') | selectattr('votes') | selectattr('entries_behind', 'lt', 100)
      | map(attribute='raft_address') | map('regex_replace', ':[0-9]+$', '') | list)
  retries: "{{ members_wait | default(30) }}"
  delay: 1
  changed_when: false
  check_mode: false

- name: Record the masters
  ansible.builtin.set_fact:
    cluster_members: "{{ (members_reply.stdout | from_json).masters }}"
    cluster_leader: >-
      {{ ((members_reply.stdout | from_json).masters | selectattr('role', 'eq', 'leader') | first).raft_address.split(':')[0] }}
