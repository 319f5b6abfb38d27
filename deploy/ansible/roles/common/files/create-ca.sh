#!/bin/sh
# Creates the directory of secrets and the named certificate authorities in it, unless they exist, and prints their names.
#   create-ca.sh DIRECTORY [ca raft-ca]
# Raft has its own, because any certificate that the Raft port trusts can rewrite the cluster's state.
set -eu
umask 077
mkdir -p "$1"
cd "$1"
shift
[ -e .gitignore ] || [ -e raft-ca.pem ] || echo '*' >.gitignore
for name; do
    [ ! -e "$name.pem" ] || continue
    openssl ecparam -name prime256v1 -genkey -noout -out "$name.key"
    openssl req -new -x509 -sha256 -days 7300 -key "$name.key" -out "$name.pem" -config /dev/stdin <<END
[req]
prompt = no
distinguished_name = subject
x509_extensions = extensions
[subject]
CN = Tepui $name $(openssl rand -hex 4)
[extensions]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
END
    echo "$name"
done
