---
# Configures and runs one component. vars/main.yml lists the parameters.
- name: Check the secrets of {{ component_unit }}
  ansible.builtin.assert:
    that: not missing and not weak
    fail_msg: >-
      {{ 'Set tepui_secrets_dir, or give ' ~ missing ~ '.' if missing else 'Choose another password than changeit for ' ~ weak ~ '.' }}
    quiet: true
  vars:
    missing: >-
      {{ component_required | dict2items | rejectattr('value') | map(attribute='key')
         | select('in', ['tepui_operator_secret', 'mesos_slave_accounts'] if component_joins | bool else component_required) | join(', ') }}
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
  loop: "{{ files | reject('in', ['credential.json', 'framework.secret', 'raft-ca.crt'] if component_joins | bool else []) | list }}"
  no_log: true
  vars:
    files: "{{ component_files | combine({'accounts.json': accounts | to_json} if component_accounts is defined else {}) }}"
    accounts:
      credentials: >-
        {{ dict(component_accounts | list | zip(component_accounts.values() | map('string')))
           | dict2items(key_name='principal', value_name='secret') }}

- name: Provide the certificate of {{ component_unit }}
  ansible.builtin.include_tasks: certificate.yml
  when: component_is_server | bool and not component_joins | bool
  vars:
    certificate_prefix: "{{ component_dir }}/tls"
    certificate_group: "{{ component_owner }}"
    certificate_names: "{{ [tepui_address, ansible_facts.nodename, '127.0.0.1', 'localhost'] + component_names + tepui_certificate_names }}"

- name: Provide the certificate for the Raft port
  ansible.builtin.include_tasks: certificate.yml
  when: "'raft-ca.crt' in component_files and not component_joins | bool"
  vars:
    certificate_prefix: "{{ component_dir }}/raft"
    certificate_group: "{{ component_owner }}"
    certificate_names: ["{{ tepui_address }}"]
    certificate_ca_file: "{{ component_dir }}/raft-ca.crt"
    certificate_ca: "{{ tepui_raft_ca_certificate }}"
    certificate_ca_key: "{{ tepui_raft_ca_key }}"

# The roles replace the whole of TEPUI_FLAGS, into which tepui-host writes the cluster's settings for DNS and the balancer.
- name: Read the cluster's settings for {{ component_unit }}
  ansible.builtin.shell: cat /etc/tepui/host/settings.json 2>/dev/null || echo '{}'
  register: tepui_host_settings
  changed_when: false
  check_mode: false
  no_log: true
  when: component_joins | bool and not component_is_server | bool

- name: Write the flags of {{ component_unit }}
  ansible.builtin.template:
    src: environment.j2
    dest: "{{ component_dir ~ '/environment' if component_joins | bool else '/etc/default/' ~ component_unit }}"
    mode: "0600"
    validate: "{{ check if component_is_server | bool and not tepui_in_container | bool else omit }}"
  diff: false
  vars:
    # A server ignores unknown variables, so their names are first checked as flags.
    # The running server's own ports are the only errors that may remain. Before it has joined, its flags are incomplete.
    check: >-
      sh -c 'names=$(sed -n "s/^TEPUI_\([A-Z0-9_]*\)=.*/--\1=/p" "$0" | tr A-Z a-z);
      /usr/bin/{{ component_unit }} --check $names 2>&1 | grep "unknown flag" >&2 && exit 1;
      {{ '[ -d /etc/' ~ component_unit ~ ' ] || exit 0;' if component_joins | bool else '' }}
      set -a; . "$0"; set +a; report=$(/usr/bin/{{ component_unit }} --check 2>&1) && exit;
      echo "$report" >&2; echo "$report" | awk "/configuration error/ { listed = 1; next }
      listed && !/in use .* by {{ component_unit }} / { others = 1 } END { exit !listed || others }"' %s

# `tepui join` owns the unit's ordinary configuration, and refuses a host that already has any.
- name: Put those flags above the ones of tepui join
  when: component_joins | bool
  block:
    - name: Create the directory for the drop-ins of {{ component_unit }}
      ansible.builtin.file:
        path: /etc/systemd/system/{{ component_unit }}.service.d
        state: directory
        mode: "0755"

    - name: Write the drop-in of {{ component_unit }}
      ansible.builtin.copy:
        content: "# Managed by Ansible.\n[Service]\nEnvironmentFile=-{{ component_dir }}/environment\n"
        dest: /etc/systemd/system/{{ component_unit }}.service.d/join.conf
        mode: "0644"

- name: Write the container's unit {{ component_unit }}
  ansible.builtin.template:
    src: container.service.j2
    dest: /etc/systemd/system/{{ component_unit }}.service
    mode: "0644"
  when: tepui_in_container | bool

- name: Run {{ component_unit }}
  ansible.builtin.import_tasks: run_component.yml
