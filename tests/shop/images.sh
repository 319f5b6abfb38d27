#!/bin/sh
# Builds stand-ins for the public images of examples/shop from the programs of install.sh: `images.sh DIRECTORY`.
# They have the originals' names, so this is only for the test's own Docker engine. They run the real servers, with the
# originals' paths, variables and stop signals. As in the original, etcd's image has no shell.
set -eu
cd "$(dirname "$0")"
programs=$1

import() {
    tar -C "$programs/$1" -cf - . | docker import --change "ENV PATH=$2" - "$3" >/dev/null
}

import etcd-3.4.15 /usr/local/bin quay.io/coreos/etcd:v3.5.17
import etcd-3.4.16 /usr/local/bin quay.io/coreos/etcd:v3.5.21
import servers /usr/local/bin:/opt/conda/sbin:/opt/conda/bin:/bin shop-servers
../../scripts/test-image.sh shop-busybox
for image in postgres:17 redis:7.4 nginx:1.30 python:3.15-slim; do
    docker build --quiet --target "${image%:*}" --tag "$image" images >/dev/null
done
