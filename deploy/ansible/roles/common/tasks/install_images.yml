---
- name: Fetch the images
  ansible.builtin.import_tasks: fetch.yml
  vars:
    fetch_source: "{{ tepui_image_archive }}"
    fetch_dest: /var/cache/tepui-images.tar

- name: Load the images
  ansible.builtin.shell: |
    set -e
    [ /var/cache/tepui-images.loaded -nt /var/cache/tepui-images.tar ] && exit
    docker load --quiet --input /var/cache/tepui-images.tar
    touch /var/cache/tepui-images.loaded
  register: tepui_load
  changed_when: tepui_load.stdout | length > 0
