---
# Components that do not run yet get their grants too, so that hosts can be added later.
- name: Turn teams on
  ansible.builtin.command:
    argv: "{{ [tepui_cli, '--json', '--yes', 'auth', 'enable'] + ['--grant='] | product(components) | map('join') | list }}"
  vars:
    accounts: [agent=agent, marathon=scheduler, chronos=scheduler, dns=dns, consul=dns, lb=balancer]
    components: "{{ ([] if tepui_join | bool else accounts) + ['autoscaler=autoscaler'] }}"
  register: teams_result
  until: teams_result is success or 'try again' not in teams_result.stderr
  retries: 10
  delay: 2
  changed_when: teams_result.rc == 0 and (teams_result.stdout | from_json).applied
  run_once: true # noqa: run-once[task]
