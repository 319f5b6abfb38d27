---
# marathon_enable_ssl and the ports are in the common role, because other roles use them.
marathon_hostname: "{{ tepui_address }}"
marathon_framework_name: marathon
# An account besides the operator's, which exists only if it has a password.
marathon_username: admin
marathon_password: ""
# A list, or names separated by commas.
marathon_enable_features: []
marathon_enable_external_volumes: false
marathon_enable_gpu_support: false
# Further flags, as {NAME: VALUE}. They take precedence, and null removes a flag.
marathon_flags: {}
