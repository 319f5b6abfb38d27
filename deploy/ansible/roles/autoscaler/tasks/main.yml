---
- name: Check the settings of the autoscaler
  ansible.builtin.fail:
    msg: "{{ problem | trim }}"
  when: problem is truthy
  vars:
    problem: >-
      {% if tepui_in_container | bool %}
      The autoscaler runs its providers' programs on the host. Give it a host with tepui_install_method=package.
      {% elif not autoscaler_pools or autoscaler_pools is mapping or autoscaler_pools is string %}
      Set autoscaler_pools to a list of pools.
      {% endif %}

- name: Install the providers' packages
  ansible.builtin.import_role:
    name: tepui.cluster.common
    tasks_from: packages
  vars:
    packages: {Debian: "{{ autoscaler_packages }}", RedHat: "{{ autoscaler_packages }}"}
  when: autoscaler_packages | length > 0

- name: Prepare the configuration
  ansible.builtin.import_tasks: configuration.yml

- name: Run the autoscaler
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: component
  vars:
    component: autoscaler
    component_required: {tepui_autoscaler_secret: "{{ tepui_autoscaler_secret }}"}
    component_files: "{{ autoscaler_files | combine(own_files) }}"
    own_files:
      autoscaler.toml: "{{ autoscaler_configuration }}"
      credential.json: "{{ {'principal': 'autoscaler', 'secret': tepui_autoscaler_secret | string} | to_json }}"
    component_url: http://{{ tepui_address }}:{{ autoscaler_port }}/health
    component_flags: "{{ {'ip': tepui_address, 'port': autoscaler_port} | combine(autoscaler_flags) }}"
