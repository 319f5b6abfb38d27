#!/usr/bin/env bash
# Prints a certificate. Standard input has the CA's certificate and key and the request, so that the key needs no file.
#   sign-certificate.sh DAYS IP:ADDRESS,DNS:NAME,...
set -euo pipefail
input=$(tr -d '\r')
block() { printf '%s\n' "$input" | sed -n "/^-----BEGIN .*$1-----/,/^-----END /p"; }

block 'CERTIFICATE REQUEST' | openssl x509 -req -sha256 -days "$1" -set_serial "0x$(openssl rand -hex 16)" \
    -CA <(block CERTIFICATE) -CAkey <(block 'PRIVATE KEY') -extfile <(
        printf '%s\n' "subjectAltName = $2" 'basicConstraints = critical, CA:false' 'keyUsage = critical, digitalSignature' \
            'extendedKeyUsage = serverAuth, clientAuth' 'subjectKeyIdentifier = hash' 'authorityKeyIdentifier = keyid'
    )
