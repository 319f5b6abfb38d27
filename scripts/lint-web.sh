#!/bin/sh
# Lints every TypeScript and JavaScript file in web/ that .ci/lint-exempt.txt does not list.
# Called by scripts/web.sh, which installs oxlint.
set -eu
cd "$(dirname "$0")/.."
git ls-files --cached --others --exclude-standard -- 'web/*.ts' 'web/*.tsx' 'web/*.mjs' |
    grep -vxFf .ci/lint-exempt.txt |
    xargs -r -d '\n' web/node_modules/.bin/oxlint --deny-warnings
