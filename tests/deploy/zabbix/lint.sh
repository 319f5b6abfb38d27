#!/bin/sh
# Checks the Zabbix templates without a Zabbix server.
set -eu
cd "$(dirname "$0")/../../.."
# Ansible's environment has PyYAML.
"$(scripts/deploy-tools.sh lint)/python" tests/deploy/zabbix/test_references.py
