---
# The tables of the configuration file, as lists of dictionaries. At least one pool is required.
autoscaler_pools: []
autoscaler_spare: []
# What the providers need: packages of the distribution, and files for /etc/tepui/autoscaler as {NAME: TEXT}.
autoscaler_packages: []
autoscaler_files: {}
autoscaler_port: 4500
# Further flags, as {NAME: VALUE}. They take precedence, and null removes a flag.
autoscaler_flags: {}
