---
- name: Create the group of Spark's users
  ansible.builtin.group:
    name: "{{ spark_group }}"
    system: true

- name: Create Spark's configuration directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: [/etc/tepui/spark, "{{ spark_home }}/conf"]

- name: Fetch the JVM driver
  ansible.builtin.include_role:
    name: tepui.cluster.common
    tasks_from: fetch
  when: spark_driver_jar | length > 0
  vars:
    fetch_source: "{{ spark_driver_jar }}"
    fetch_dest: /etc/tepui/spark/tepui-mesos-driver.jar

# Spark takes a final line break for a part of the secret.
- name: Write the secret of the account
  ansible.builtin.copy:
    content: "{{ tepui_spark_secret | string }}"
    dest: /etc/tepui/spark/secret
    group: "{{ spark_group }}"
    mode: "0640"
  no_log: true

- name: Load the JVM driver in place of libmesos
  ansible.builtin.blockinfile:
    path: "{{ spark_home }}/conf/spark-env.sh"
    block: |
      SPARK_SUBMIT_OPTS="${SPARK_SUBMIT_OPTS:-} -javaagent:{{ '/etc/tepui/spark' if spark_driver_jar else '/usr/share/java' }}/tepui-mesos-driver.jar"
      TEPUI_TLS_CA_FILE={{ tepui_ca_file }}
    create: true
    mode: "0644"

- name: Point Spark at the cluster
  ansible.builtin.blockinfile:
    path: "{{ spark_home }}/conf/spark-defaults.conf"
    block: "{{ lookup('template', 'spark-defaults.conf.j2') }}"
    create: true
    group: "{{ spark_group }}"
    mode: "0640"
  diff: false
