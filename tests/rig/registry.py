"""An image registry on a test host."""

import json
from collections.abc import Iterable

from rig.commands import each
from rig.hosts import Host


def start_registry(server: Host, clients: Iterable[Host], program: str, data: str) -> str:
    """Serves a registry's data with a certificate that the clients trust, and returns its address."""
    server.copy(program, "/usr/bin/")
    server.copy(data, "/srv/registry")
    address = f"{server.address}:5000"
    request = "openssl req -x509 -newkey rsa:2048 -nodes"
    authority = server.run(f"{request} -subj /CN=authority -keyout /srv/ca.key -out /srv/ca.crt 2>/dev/null; cat /srv/ca.crt")
    extensions = f"-addext subjectAltName=IP:{server.address} -addext basicConstraints=CA:FALSE"
    server.run(f"cd /srv; {request} -subj /CN=registry {extensions} -CA ca.crt -CAkey ca.key -keyout tls.key -out tls.crt")
    each(lambda host: host.run("cat >/usr/local/share/ca-certificates/registry.crt; update-ca-certificates", authority), clients)
    http = {"addr": address, "tls": {"certificate": "/srv/tls.crt", "key": "/srv/tls.key"}}
    config = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": "/srv/registry"}}, "http": http}
    server.run("cat >/srv/registry.yml; systemd-run docker-registry serve /srv/registry.yml", json.dumps(config))
    return address
