---
# tepui_dns_port and tepui_dns_domain are in the common role, because every host's resolver uses them.
dns_http_port: 8123
dns_ttl: 5
# Further flags, as {NAME: VALUE}. They take precedence, and null removes a flag.
dns_flags: {}
