---
- name: Fetch the package
  ansible.builtin.import_tasks: fetch.yml
  vars:
    fetch_source: "{{ tepui_package }}"
    fetch_checksum: "{{ tepui_package_checksum }}"
    fetch_dest: /var/cache/tepui.{{ 'deb' if ansible_facts.os_family == 'Debian' else 'rpm' }}

- name: Install the deb
  ansible.builtin.apt:
    deb: /var/cache/tepui.deb
    install_recommends: false
  when: ansible_facts.os_family == 'Debian'

- name: Install the rpm
  ansible.builtin.package:
    name: /var/cache/tepui.rpm
    disable_gpg_check: true
  when: ansible_facts.os_family == 'RedHat'
