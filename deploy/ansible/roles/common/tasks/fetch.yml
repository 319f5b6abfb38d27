---
# Puts fetch_source, a URL or a path on the controller, at fetch_dest.
- name: Copy {{ fetch_dest | basename }}
  ansible.builtin.copy:
    src: "{{ fetch_source | expanduser | realpath }}"
    dest: "{{ fetch_dest }}"
    mode: "{{ fetch_mode | default('0644') }}"
  when: "'://' not in fetch_source"

- name: Download {{ fetch_dest | basename }}
  ansible.builtin.get_url:
    url: "{{ fetch_source }}"
    checksum: "{{ fetch_checksum | default(omit, true) }}"
    force: "{{ not fetch_checksum | default('') }}"
    dest: "{{ fetch_dest }}"
    mode: "{{ fetch_mode | default('0644') }}"
  when: "'://' in fetch_source"
