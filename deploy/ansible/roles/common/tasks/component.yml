---
# Configures and runs one component. vars/main.yml lists the parameters.
- name: Check the secrets of {{ component_unit }}
  ansible.builtin.assert:
    that: not missing and not weak
    fail_msg: >-
      {{ 'Set tepui_secrets_dir, or give ' ~ missing ~ '.' if missing else 'Choose another password than changeit for ' ~ weak ~ '.' }}
    quiet: true
  vars:
    missing: "{{ component_required | dict2items | rejectattr('value') | map(attribute='key') | join(', ') }}"
    weak: "{{ component_accounts | default({}) | dict2items | selectattr('value', 'eq', 'changeit') | map(attribute='key') | join(', ') }}"

- name: Provide the image of {{ component_unit }}
  ansible.builtin.shell: |
    docker image inspect {{ component_image | quote }} >/dev/null 2>&1 && exit
    {% if tepui_image_registry %}
    docker pull --quiet {{ component_image | quote }}
    {% else %}
    echo The host lacks {{ component_image | quote }}. Set tepui_image_registry, or a tepui_image_archive that has it. >&2
    exit 1
    {% endif %}
  register: tepui_pull
  changed_when: tepui_pull.stdout | length > 0
  when: tepui_in_container | bool

- name: Create the configuration directory of {{ component_unit }}
  ansible.builtin.file:
    path: "{{ component_dir }}"
    state: directory
    group: "{{ component_owner }}"
    mode: "0750"

# A directory that exists keeps its owner, because others may use it. The packaged units create their default directories.
- name: Create the data directories of {{ component_unit }}
  ansible.builtin.command:
    argv: [install, -d, -o, "{{ component_owner }}", -m, "{{ '750' if component == 'master' and item == component_flags.work_dir else '755' }}", "{{ item }}"]
    creates: "{{ item }}"
  loop: "{{ component_directories | default([]) }}"
  when: tepui_in_container | bool or item != '/var/lib/tepui/' ~ component

- name: Write the files of {{ component_unit }}
  ansible.builtin.copy:
    content: "{{ files[item] }}"
    dest: "{{ component_dir }}/{{ item }}"
    group: "{{ component_owner }}"
    mode: "0640"
  loop: "{{ files | list }}"
  no_log: true
  vars:
    files: "{{ component_files | combine({'accounts.json': accounts | to_json} if component_accounts is defined else {}) }}"
    accounts:
      credentials: >-
        {{ dict(component_accounts | list | zip(component_accounts.values() | map('string')))
           | dict2items(key_name='principal', value_name='secret') }}

- name: Provide the certificate of {{ component_unit }}
  ansible.builtin.include_tasks: certificate.yml
  when: component_is_server | bool
  vars:
    certificate_prefix: "{{ component_dir }}/tls"
    certificate_group: "{{ component_owner }}"
    certificate_names: "{{ [tepui_address, ansible_facts.nodename, '127.0.0.1', 'localhost'] + component_names + tepui_certificate_names }}"

- name: Provide the certificate for the Raft port
  ansible.builtin.include_tasks: certificate.yml
  when: "'raft-ca.crt' in component_files"
  vars:
    certificate_prefix: "{{ component_dir }}/raft"
    certificate_group: "{{ component_owner }}"
    certificate_names: ["{{ tepui_address }}"]
    certificate_ca_file: "{{ component_dir }}/raft-ca.crt"
    certificate_ca: "{{ tepui_raft_ca_certificate }}"
    certificate_ca_key: "{{ tepui_raft_ca_key }}"

- name: Write the flags of {{ component_unit }}
  ansible.builtin.template:
    src: environment.j2
    dest: /etc/default/{{ component_unit }}
    mode: "0600"
    validate: "{{ check if component_is_server | bool and not tepui_in_container | bool else omit }}"
  diff: false
  vars:
    # A server ignores unknown variables, so their names are first checked as flags.
    # The running server's own ports are the only errors that may remain.
    check: >-
      sh -c 'names=$(sed -n "s/^TEPUI_\([A-Z0-9_]*\)=.*/--\1=/p" "$0" | tr A-Z a-z);
      /usr/bin/{{ component_unit }} --check $names 2>&1 | grep "unknown flag" >&2 && exit 1;
      set -a; . "$0"; set +a; report=$(/usr/bin/{{ component_unit }} --check 2>&1) && exit;
      echo "$report" >&2; echo "$report" | awk "/configuration error/ { listed = 1; next }
      listed && !/in use .* by {{ component_unit }} / { others = 1 } END { exit !listed || others }"' %s

- name: Write the container's unit {{ component_unit }}
  ansible.builtin.template:
    src: container.service.j2
    dest: /etc/systemd/system/{{ component_unit }}.service
    mode: "0644"
  when: tepui_in_container | bool

- name: Run {{ component_unit }}
  ansible.builtin.import_tasks: run_component.yml
