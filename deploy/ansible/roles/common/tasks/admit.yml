---
- name: Look for the cluster on each master
  ansible.builtin.command: "{{ join_cli }} host token list"
  loop: "{{ groups.mesos_masters }}"
  delegate_to: "{{ item }}"
  register: tepui_join_replies
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  run_once: true

- name: Start the cluster
  when: not join_answering_masters
  any_errors_fatal: true
  block:
    # The first master itself may be left from a failed `tepui init`, which the next one completes.
    - name: Refuse to start a second cluster
      ansible.builtin.fail:
        msg: >-
          No master reaches a leader, and these hosts belong to a cluster or were not checked: {{ doubtful or join_master }}.
          Repair or restore the cluster. To start a new one, run without --limit, on hosts that are all new and up.
      when: doubtful is truthy or join_component != 'master' or join_master not in ansible_play_batch
      run_once: true
      vars:
        doubtful: >-
          {% for host in query('inventory_hostnames', 'mesos_masters:mesos_slaves:load_balancers') if host != join_master
             and hostvars[host].tepui_membership.stdout | default('unknown') %}{{ host }}{{ '' if loop.last else ', ' }}{% endfor %}

    # Nobody gets to know the password and the tokens that it prints.
    - name: Run tepui init
      ansible.builtin.shell: "{{ tepui_cli }} init {{ join_options }} >/dev/null && {{ tepui_cli }} context use tepui-host"
      when: inventory_hostname == join_master
      changed_when: true

- name: Create a join token
  ansible.builtin.command: "{{ join_cli }} host token create {{ join_component }} --expires 1h"
  delegate_to: "{{ join_master }}"
  register: tepui_join_token
  changed_when: true
  failed_when: false
  no_log: true
  run_once: true

# Ansible would put a task's environment on a command line.
- name: Run tepui join
  ansible.builtin.shell:
    cmd: >-
      TEPUI_JOIN_TOKEN=$(cat) {{ tepui_cli }} join {{ tepui_addresses[join_master] }} {{ join_options }}
      {{ '&& ' ~ tepui_cli ~ ' context use tepui-host' if join_component == 'master' else '' }}
    stdin: "{{ (tepui_join_token.stdout | from_json).token }}"
  when:
    - tepui_join_token.rc == 0 and tepui_join_missing.stdout is truthy
    - join_answering_masters is truthy or inventory_hostname != join_master
  throttle: "{{ 1 if join_component == 'master' else 0 }}"
  register: tepui_join_result
  changed_when: true
  failed_when: false
  no_log: true

- name: Revoke the token
  ansible.builtin.command: "{{ join_cli }} host token revoke {{ (tepui_join_token.stdout | from_json).id }}"
  delegate_to: "{{ join_master }}"
  when: tepui_join_token.rc == 0
  changed_when: true
  # It expires anyway, and the next task has more to say.
  ignore_errors: true # noqa: ignore-errors
  run_once: true

- name: Report why the host cannot join
  ansible.builtin.fail:
    msg: "{{ tepui_join_result.stderr | default(tepui_join_token.stderr) }}"
  when: tepui_join_result.rc | default(tepui_join_token.rc) != 0
  any_errors_fatal: true
