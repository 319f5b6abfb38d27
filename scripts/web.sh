#!/bin/sh
# Builds the pages of web/ into web/dist, which is committed: who builds Tepui needs no Node. Every folder with an
# index.html is an app, and has a folder there. With --check it changes nothing, and fails when web/dist is not what the
# sources give; with --test it asks a cluster in a browser what people ask.
set -eu
cd "$(dirname "$0")/../web"

stop() {
    echo "web: $*" >&2
    exit 1
}

command -v npm >/dev/null 2>&1 || stop "npm is missing; building the web UI requires Node 26 or newer"
node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' ||
    stop "Node $(node --version) is too old; 26 or newer is needed"

# Only when the lock is not that of what is installed.
cmp -s package-lock.json node_modules/.lock || {
    npm ci --no-audit --no-fund --loglevel=error
    cp package-lock.json node_modules/.lock
}
npm run --silent check
../scripts/lint-web.sh

# build FOLDER: every app into its own folder there.
build() {
    rm -rf "$1"
    for page in */index.html; do
        app=${page%/index.html}
        APP=$app npm run --silent build -- --logLevel warn --outDir "$1/$app"
    done
}

case ${1:-} in
"") build "$PWD/dist" ;;
--check)
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    build "$scratch/dist"
    diff -rq dist "$scratch/dist" || stop "web/dist is out of date; run make web and commit the result"
    echo "web/dist is up to date"
    ;;
--test | --test-quick)
    ../scripts/build-dev.sh
    npm run --silent "${1#--}"
    ;;
*) stop "unknown argument '$1'; expected --check, --test, --test-quick or no argument" ;;
esac
