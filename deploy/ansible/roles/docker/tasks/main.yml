---
- name: Refuse to install Compose
  ansible.builtin.fail:
    msg: This role does not install Docker Compose. Install it in a task of your own, and remove docker_compose_version.
  when: docker_compose_version | default('') | string | length > 0

- name: Gather facts
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", distribution, pkg_mgr]
  when: ansible_facts.pkg_mgr is not defined

- name: Read the configuration, and look for the engine
  ansible.builtin.shell: cat /etc/docker/daemon.json 2>/dev/null; PATH=$PATH:/usr/sbin command -v dockerd >&2
  register: docker_current
  changed_when: false
  failed_when: false
  check_mode: false
  no_log: true

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/docker
    state: directory
    mode: "0755"
  when: not docker_current.stdout

- name: Configure the engine
  ansible.builtin.copy:
    content: "{{ docker_settings | to_nice_json }}"
    dest: /etc/docker/daemon.json
    mode: "0600"
  register: docker_configuration
  diff: false
  when: docker_settings != docker_existing

- name: Install the engine
  when: docker_current.rc != 0
  block:
    - name: Add Docker's repository
      ansible.builtin.yum_repository:
        name: docker-ce
        description: Docker CE
        baseurl: "{{ docker_yum_repository }}/$releasever/$basearch/stable"
        gpgkey: "{{ docker_yum_repository }}/gpg"
        gpgcheck: true
      when: ansible_facts.os_family == 'RedHat'

    - name: Install Docker CE
      ansible.builtin.package:
        name: docker-ce
      when: ansible_facts.os_family == 'RedHat'

    # The client and AppArmor are only recommended.
    - name: Install docker.io
      ansible.builtin.apt:
        name: docker.io
        install_recommends: true
        cache_valid_time: 3600
      when: ansible_facts.os_family == 'Debian'

- name: Restart the engine with its new configuration
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: run
  when: docker_current.rc == 0 and docker_configuration is changed
  vars:
    unit_name: docker
    unit_program: "{{ docker_current.stderr_lines[-1] }}"
    unit_config: /etc/docker/daemon.json
    unit_in_turn: "{{ tepui_in_container }}"

- name: Start the engine
  ansible.builtin.systemd:
    name: docker
    state: started
    enabled: true

- name: Record that Docker is configured
  ansible.builtin.set_fact:
    docker_configured: true
