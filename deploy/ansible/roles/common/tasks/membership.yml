---
# Sets tepui_membership.stdout to `joined`, to `other` for any other installation, or to nothing.
- name: Find out whether the host belongs to a cluster
  ansible.builtin.shell: |
    if [ -e /etc/tepui/host/host.json ]; then echo joined; exit; fi
    for path in /etc/default/tepui-* /etc/tepui-master /etc/tepui-agent /var/lib/tepui/master/replica /var/lib/tepui/agent/meta; do
        case $path in *.old-*) continue ;; esac
        if [ -e "$path" ]; then echo other; echo "$path" >&2; exit; fi
    done
  register: tepui_membership
  changed_when: false
  check_mode: false

- name: Check that tepui_join fits the host
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if tepui_membership.stdout == 'joined' and not tepui_join | bool %}
      This host was set up by `tepui init` or `tepui join`. Set tepui_join=true for all hosts.
      {% elif tepui_membership.stdout == 'other' and tepui_join | bool %}
      This host was installed without tepui_join, and a cluster cannot change over. Remove the variable,
      or move {{ tepui_membership.stderr }} away if the host has left its cluster.
      {% elif not tepui_membership.stdout and tepui_join | bool and not tepui_playbook_joins | default(false) %}
      This host has not joined. List it in mesos_masters, mesos_slaves or load_balancers, and run tepui.cluster.cluster first.
      {% endif %}
