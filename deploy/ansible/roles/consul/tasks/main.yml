---
- name: Check the settings of Consul
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if tepui_join | bool %}
      With tepui_join, Consul gets no certificates. Leave this role out.
      {% elif consul_mode not in ['server', 'agent'] %}
      consul_mode must be server or agent.
      {% elif not tepui_gossip_secret %}
      Set tepui_secrets_dir, or give tepui_gossip_secret.
      {% elif not consul_binary and consul_url.startswith(consul_release_url) and consul_release | string is version('1.7', '<') %}
      consul_version must be 1.7 or later. Remove the variable to get the default.
      {% elif not consul_binary and (not consul_checksum or consul_release_url in consul_checksum and consul_release_url not in consul_url) %}
      consul_url needs a consul_checksum, such as sha256:HEX.
      {% endif %}

- name: Fetch Consul
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: fetch
  vars:
    fetch_source: "{{ consul_binary or consul_url }}"
    fetch_checksum: "{{ consul_checksum }}"
    fetch_dest: "{{ '/var/cache/consul.zip' if consul_is_zip | bool else '/usr/local/bin/consul' }}"
    fetch_mode: "0755"

- name: Unpack Consul
  when: consul_is_zip | bool
  block:
    - name: Install unzip
      ansible.builtin.package:
        name: unzip

    - name: Extract the program
      ansible.builtin.unarchive:
        src: /var/cache/consul.zip
        remote_src: true
        include: [consul]
        dest: /usr/local/bin

- name: Create Consul's user and data directory
  ansible.builtin.user:
    name: consul
    system: true
    home: /var/lib/consul
    shell: /usr/sbin/nologin

- name: Create Consul's configuration directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    group: consul
    mode: "0750"
  loop: ["{{ consul_dir }}", /etc/consul.d]

- name: Provide Consul's certificate
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: certificate
  vars:
    certificate_prefix: "{{ consul_dir }}/tls"
    certificate_group: consul
    certificate_names: ["{{ 'server' if consul_mode == 'server' else 'client' }}.{{ consul_dc }}.{{ consul_domain }}"]

- name: Configure Consul
  ansible.builtin.copy:
    content: >-
      {{ consul_settings | combine({'bootstrap_expect': consul_bootstrap_expect | int} if consul_mode == 'server' else {}, consul_config)
         | to_nice_json }}
    dest: "{{ consul_dir }}/consul.json"
    group: consul
    mode: "0640"
  no_log: true

- name: Write Consul's unit
  ansible.builtin.template:
    src: consul.service.j2
    dest: /etc/systemd/system/consul.service
    mode: "0644"

- name: Run Consul
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: run
  vars:
    unit_name: consul
    unit_program: /usr/local/bin/consul
    unit_config: "{{ consul_dir }}"
    unit_url: http://127.0.0.1:8500/v1/{{ 'operator/autopilot/health' if consul_mode == 'server' else 'agent/self' }}
    unit_address: "{{ consul_advertise }}"
    unit_in_turn: "{{ consul_mode == 'server' }}"

- name: Run the bridge
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  when: consul_mode == 'server' and consul_bridge | bool
  vars:
    component: consul
    component_required: {tepui_consul_secret: "{{ tepui_consul_secret }}"}
    component_files: {credential.json: "{{ {'principal': 'consul', 'secret': tepui_consul_secret | string} | to_json }}"}
    component_directories: [/var/lib/tepui/consul]
    # The agents' API is on loopback, so no bridge reaches them. kv is off because it would publish each app's environment.
    component_flags: "{{ {'catalog_only': true, 'formats': 'mesos,marathon', 'name_separator': '-'} | combine(consul_bridge_flags) }}"
