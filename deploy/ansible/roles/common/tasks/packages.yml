---
# Installs packages[OS_FAMILY] without starting their services.
- name: Install packages with apt
  ansible.builtin.apt:
    name: "{{ packages.Debian }}"
    install_recommends: false
    cache_valid_time: 3600
    policy_rc_d: 101
  when: ansible_facts.os_family == 'Debian'

- name: Install packages with dnf or yum
  ansible.builtin.package:
    name: "{{ packages.RedHat }}"
  when: ansible_facts.os_family == 'RedHat'
