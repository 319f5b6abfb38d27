#!/bin/sh
# Runs ansible-lint on the collection, without network access.
set -eu
cd "$(dirname "$0")/../../.."
PATH=$(scripts/deploy-tools.sh lint):$PATH
# A copy, because the linter leaves its cache in the directory that it checks.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/ansible_collections/tepui"
cp -R deploy/ansible "$work/ansible_collections/tepui/cluster"
cd "$work/ansible_collections/tepui/cluster"
ANSIBLE_COLLECTIONS_PATH=$work LC_ALL=C.UTF-8 PYTHONWARNINGS=ignore ansible-lint --strict "$@" </dev/null
