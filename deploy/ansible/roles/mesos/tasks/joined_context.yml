---
- name: Read the cluster's CA and encryption key
  ansible.builtin.slurp:
    src: "{{ item }}"
  loop: ["{{ tepui_ca_file }}", /etc/tepui/encryption.keys]
  register: mesos_cluster_files
  no_log: true
  run_once: true

- name: Keep them on the controller
  delegate_to: localhost
  run_once: true
  vars:
    ansible_become: false
  block:
    - name: Give the operator a context
      ansible.builtin.import_tasks: context.yml
      vars:
        context_dir: "{{ tepui_secrets_path }}/tepui"
        context_ca: "{{ mesos_cluster_files.results[0].content | b64decode }}"

    - name: Copy the encryption key
      ansible.builtin.copy:
        content: "{{ mesos_cluster_files.results[1].content | b64decode }}"
        dest: "{{ tepui_secrets_path }}/encryption.keys"
        mode: "0600"
        # Older backups may need the previous keys.
        backup: true
      no_log: true
