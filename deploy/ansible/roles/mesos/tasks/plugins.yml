---
- name: Install what virtual networks need
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: packages
  vars:
    packages:
      Debian: [conntrack, containernetworking-plugins, iproute2, iptables, nftables]
      RedHat: [conntrack-tools, containernetworking-plugins, iproute, iptables, nftables]
  when: mesos_standard_cni_plugins | bool

- name: Create the directories of the plugins
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    mode: "{{ item.mode }}"
  loop:
    - {path: /opt/cni/bin, mode: "0755", is_needed: "{{ mesos_cni_plugins is truthy }}"}
    - {path: "{{ mesos_cni_config_dir }}", mode: "0700", is_needed: "{{ mesos_cni_configs is truthy }}"}
  when: item.is_needed | bool

- name: Install the CNI plugins
  ansible.builtin.copy:
    src: "{{ item | expanduser | realpath }}"
    dest: /opt/cni/bin/{{ item | basename }}
    mode: "0755"
  loop: "{{ mesos_cni_plugins }}"

- name: Find Python, which checks the configurations
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", python]
  when: mesos_cni_configs is truthy and ansible_facts.python is undefined

- name: Install the CNI configurations
  ansible.builtin.template:
    src: "{{ item | expanduser | realpath }}"
    dest: "{{ mesos_cni_config_dir }}/{{ item | basename }}"
    mode: "0600"
    validate: "{{ ansible_facts.python.executable }} -m json.tool %s /dev/null"
  diff: false
  loop: "{{ mesos_cni_configs }}"

- name: Run the volume plugin
  when: mesos_volume_plugin is truthy
  vars:
    program: /usr/local/bin/{{ mesos_volume_plugin | basename }}
  block:
    - name: Install the volume plugin
      ansible.builtin.copy:
        src: "{{ mesos_volume_plugin | expanduser | realpath }}"
        dest: "{{ program }}"
        mode: "0755"

    - name: Create the directories of its files
      ansible.builtin.command:
        argv: [mkdir, -p, "{{ item | dirname }}"]
        creates: "{{ item | dirname }}"
      loop: "{{ mesos_volume_plugin_files | list }}"

    - name: Install its files
      ansible.builtin.copy:
        src: "{{ item.value | expanduser | realpath }}"
        dest: "{{ item.key }}"
        mode: "0600"
      diff: false
      loop: "{{ mesos_volume_plugin_files | dict2items }}"

    - name: Write its unit
      ansible.builtin.copy:
        content: |
          [Unit]
          Description=Docker volume plugin
          Wants=network-online.target
          After=network-online.target
          Before=docker.service tepui-agent.service

          [Service]
          ExecStart={{ ([program] + mesos_volume_plugin_arguments) | map('string') | map('to_json', ensure_ascii=false) | join(' ')
                       | replace('%', '%%') | replace('$', '$$') }}
          Restart=always
          RestartSec=5

          [Install]
          WantedBy=multi-user.target
        dest: /etc/systemd/system/volume-plugin.service
        mode: "0644"

    # A restart would break the mounts of running tasks.
    - name: Start the volume plugin
      ansible.builtin.systemd_service:
        name: volume-plugin
        state: started
        enabled: true
        daemon_reload: true
      when: not ansible_check_mode
