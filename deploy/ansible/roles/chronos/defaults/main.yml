---
# chronos_enable_ssl and the ports are in the common role, because other roles use them.
chronos_hostname: "{{ tepui_address }}"
chronos_framework_name: chronos
# An account besides the operator's, which exists only if it has a password.
chronos_username: admin
chronos_password: ""
chronos_disable_after_failures: 1
# Further flags, as {NAME: VALUE}. They take precedence, and null removes a flag.
chronos_flags: {}
