---
- name: Find the cluster's addresses
  ansible.builtin.import_tasks: addresses.yml

- name: Check the settings
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if tepui_install_method not in ['package', 'container'] %}
      tepui_install_method must be package or container.
      {% elif ansible_facts.os_family not in ['Debian', 'RedHat'] %}
      The roles support the Debian and RedHat families, not {{ ansible_facts.os_family }}.
      {% elif mesos_masters_list | default([]) is string %}
      mesos_masters_list must be a list of addresses.
      {% elif not tepui_masters %}
      No master is known. Define the group mesos_masters, or set mesos_masters_list.
      {% elif ([tepui_address] + tepui_masters) | reject('match', tepui_ipv4_pattern) | list %}
      This host ({{ tepui_address }}) and the masters ({{ tepui_masters | join(', ') }}) need IPv4 addresses.
      Set tepui_address for each in the inventory, or list addresses in mesos_masters_list.
      {% elif 'changeit' in [mesos_password | default(''), marathon_password | default(''), chronos_password | default('')] %}
      mesos_password, marathon_password or chronos_password is still changeit. Choose a password, or remove the variable.
      {% endif %}

- name: Check the host's membership
  ansible.builtin.import_tasks: membership.yml

- name: Check the settings for tepui_join
  ansible.builtin.include_tasks: check_join.yml
  when: tepui_join | bool

- name: Create the certificate authorities on the controller
  ansible.builtin.command:
    argv: "{{ ['sh', role_path ~ '/files/create-ca.sh', tepui_secrets_path] + ([] if tepui_join | bool else ['ca', 'raft-ca']) }}"
  register: tepui_authorities
  changed_when: tepui_authorities.stdout | length > 0
  when: tepui_secrets_dir | length > 0
  delegate_to: localhost
  run_once: true
  vars:
    ansible_become: false

- name: Install the tools that the roles use
  ansible.builtin.import_tasks: packages.yml
  vars:
    packages:
      Debian: [curl, dnsmasq-base, iproute2, openssl]
      RedHat: [/usr/bin/curl, dnsmasq, iproute, openssl]

- name: Set up Docker
  ansible.builtin.include_role:
    name: tepui.cluster.docker
  when: tepui_manage_docker | bool and docker_configured is not defined

- name: Inspect the host
  ansible.builtin.script: inspect-host.sh
  register: tepui_inspection
  changed_when: false
  check_mode: false

- name: Record what was found
  ansible.builtin.set_fact:
    tepui_host: "{{ tepui_inspection.stdout | regex_search('[{].*[}]') | from_json }}"

- name: Check that the host fits this cluster
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if not tepui_ca_certificate and not tepui_join | bool %}
      Set tepui_secrets_dir, or give tepui_ca_certificate, tepui_ca_key and this host's secrets.
      {% elif tepui_host.ca not in ['', tepui_ca_text | hash('sha256')] and not tepui_replace_ca | bool and not tepui_join | bool %}
      This host trusts another CA. Point tepui_secrets_dir at the cluster's directory, or set tepui_replace_ca.
      {% elif tepui_host.method not in ['', tepui_install_method] %}
      This host was installed with tepui_install_method={{ tepui_host.method }}. To change the method, replace the host.
      {% elif not tepui_in_container | bool and not tepui_package and not tepui_host.method %}
      Set tepui_package to the path or URL of the deb or rpm that `make dist` builds.
      {% endif %}

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/tepui
    state: directory
    mode: "0755"

- name: Install the CA certificate
  ansible.builtin.copy:
    content: "{{ tepui_ca_text }}"
    dest: "{{ tepui_ca_file }}"
    mode: "0644"
  when: not tepui_join | bool

- name: Install Tepui
  ansible.builtin.include_tasks:
    file: "{{ 'install_images.yml' if tepui_in_container | bool else 'install_package.yml' }}"
  when: tepui_image_archive | length > 0 if tepui_in_container | bool else tepui_package | length > 0

- name: Set up the resolver
  ansible.builtin.include_tasks: resolver.yml
  when: tepui_manage_resolver | bool

- name: Record that the host is prepared
  ansible.builtin.set_fact:
    tepui_prepared: true
