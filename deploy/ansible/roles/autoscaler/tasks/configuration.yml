---
- name: Render the autoscaler's configuration
  ansible.builtin.set_fact:
    autoscaler_configuration: "{{ lookup('template', 'autoscaler.toml.j2') }}"
  no_log: true

# Before it is written, so that a restart cannot find an invalid file.
- name: Check the autoscaler's configuration
  ansible.builtin.shell:
    cmd: |
      file=$(mktemp --suffix=.toml) && trap 'rm "$file"' EXIT && cat >"$file" &&
      {{ tepui_cli | quote }} autoscaler --config="$file" --check
    stdin: "{{ autoscaler_configuration }}"
  changed_when: false
