#!/bin/sh
# Prints a signing request for PREFIX-key.pem, unless PREFIX-cert.pem fits the key, the CA and the names for 30 more days.
#   request-certificate.sh PREFIX GROUP CA_FILE IP:ADDRESS|DNS:NAME...
set -eu
key=$1-key.pem certificate=$1-cert.pem group=$2 ca=$3
shift 3

if [ ! -s "$key" ]; then
    (umask 077 && openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve -out "$key")
fi
chown "root:$group" "$key"
chmod 640 "$key"

fits() {
    openssl x509 -in "$certificate" -noout -checkend $((30 * 86400)) &&
        openssl verify -CAfile "$ca" "$certificate" &&
        [ "$(openssl x509 -in "$certificate" -noout -pubkey)" = "$(openssl pkey -in "$key" -pubout)" ] &&
        [ "$(openssl x509 -in "$certificate" -noout -text | sed -n '/Subject Alternative Name/{n;s/ Address//g;s/[ ,]\{1,\}/ /g;p;}')" = " $*" ]
}
fits "$@" >/dev/null 2>&1 || openssl req -new -sha256 -key "$key" -subj "/CN=$(basename "$(dirname "$key")")"
