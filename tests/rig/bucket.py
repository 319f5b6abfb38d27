"""An S3 bucket on a test host."""

import json

from rig.hosts import Host
from rig.waiting import wait_until

SECRET_KEY = "sesame"
# Where a host that names the bucket must have that key.
SECRET_KEY_FILE = "/root/s3-secret"


def start_bucket(server: Host, seaweedfs: str, name: str) -> str:
    """Serves a bucket with the certificate /srv/tls.crt, which has this name. Returns the arguments of `tepui archive set`."""
    credentials = [{"accessKey": "tepui", "secretKey": SECRET_KEY}]
    identity = {"name": "tepui", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
    server.copy(seaweedfs, "/usr/bin/")
    server.write("/srv/s3.json", json.dumps({"identities": [identity]}))
    s3 = "-s3 -s3.config=/srv/s3.json -s3.port.iceberg=0 -s3.cert.file=/srv/tls.crt -s3.key.file=/srv/tls.key"
    limits = "-master.telemetry=false -master.volumeSizeLimitMB=512 -volume.max=16"
    server.run(f"mkdir /var/lib/weed; systemd-run weed server -dir=/var/lib/weed -ip={server.address} {s3} {limits}")
    create = f"curl -sS --cacert /srv/ca.crt https://{name}:8333 && curl -fsS -X POST {server.address}:8888/buckets/cluster/"
    wait_until("SeaweedFS answers", lambda: server.succeeds(create))
    return f"s3://cluster --endpoint https://{name}:8333 --access-key-id tepui --secret-key-file {SECRET_KEY_FILE}"
