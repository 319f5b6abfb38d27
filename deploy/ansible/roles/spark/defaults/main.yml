---
# Where Spark is installed, on the agents and the clients alike. For PyPI's pyspark, it is the package's directory.
spark_home: /opt/spark
# Whether programs are submitted from this host. Only such a host gets the account `spark`.
spark_client: "{{ 'spark_clients' in group_names or 'mesos_slaves' not in group_names }}"
# The members of this group may read the account's secret.
spark_group: spark
# If empty, Java must be installed already.
spark_java_package: "{{ 'default-jre-headless' if ansible_facts.os_family == 'Debian' else 'java-11-openjdk-headless' }}"
# tepui-mesos-driver.jar: a path on the controller, or a URL. If empty, the jar of the package.
spark_driver_jar: ""
# Further properties for spark-defaults.conf, as {NAME: VALUE}. They take precedence, and null removes a property.
spark_conf: {}
