"""Certificates and accounts, laid out as the Ansible roles do: an account for each component, and a CA for Raft."""

import base64
import json
import secrets
import ssl
from pathlib import Path

from .network import IP
from .system import run, write

ACCOUNTS = ["operator", "agent", "marathon", "chronos", "autoscaler", "lb", "dns", "consul"]
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


class Security:
    def __init__(self, directory: Path) -> None:
        self.dir = directory
        directory.mkdir()
        passwords = {name: secrets.token_hex(16) for name in ACCOUNTS}
        credentials = [{"principal": name, "secret": password} for name, password in passwords.items()]
        write(directory / "accounts.json", json.dumps({"credentials": credentials}), 0o600)
        for credential in credentials:
            write(directory / f"{credential['principal']}.json", json.dumps(credential), 0o600)
            write(directory / f"{credential['principal']}.secret", credential["secret"], 0o600)
        self.authorization = "Basic " + base64.b64encode(f"operator:{passwords['operator']}".encode()).decode()
        for authority, certificate in ("first-ca", "server"), ("raft-ca", "raft"):
            self.create_authority(authority)
            self._openssl(
                "req",
                "-new",
                *NEW_KEY,
                f"-subj=/CN={certificate}",
                "-keyout",
                f"{certificate}.key",
                "-out",
                f"{certificate}.csr",
            )
            self.issue(authority, certificate)
        self.trust("first-ca")

    def _openssl(self, *args: str) -> str:
        return run("openssl", *args, cwd=self.dir)

    def create_authority(self, name: str) -> None:
        self._openssl(
            "req",
            "-x509",
            *NEW_KEY,
            "-days",
            "3650",
            f"-subj=/CN={name}",
            "-addext",
            "keyUsage=critical,keyCertSign",
            "-keyout",
            f"{name}.key",
            "-out",
            f"{name}.pem",
        )

    def issue(self, authority: str, certificate: str = "server") -> None:
        """Replaces a certificate, which all hosts share. Its key stays the same."""
        names = ",".join(f"IP:{address}" for address in IP.values())
        write(self.dir / "extensions", f"subjectAltName={names}\nauthorityKeyIdentifier=keyid\n")
        pem = self._openssl(
            "x509",
            "-req",
            "-in",
            f"{certificate}.csr",
            "-days",
            "825",
            "-extfile",
            "extensions",
            "-CA",
            f"{authority}.pem",
            "-CAkey",
            f"{authority}.key",
            "-CAcreateserial",
        )
        write(self.dir / f"{certificate}.pem", pem)

    def trust(self, *authorities: str) -> None:
        """Replaces the CA file of all daemons and of the scenario's own client."""
        write(self.dir / "ca.pem", "".join((self.dir / f"{name}.pem").read_text() for name in authorities))
        self.context = ssl.create_default_context(cafile=self.dir / "ca.pem")

    def flags(self, component: str) -> list[str]:
        """Returns the flags of a server, or of a client with that account."""
        files, ca = self.dir, f"--tls_ca_file={self.dir}/ca.pem"
        server = [ca, f"--tls_cert_file={files}/server.pem", f"--tls_key_file={files}/server.key"]
        accounts = f"{files}/accounts.json"
        if component == "master":
            return [
                *server,
                f"--credentials={accounts}",
                "--operators=operator,autoscaler",
                f"--peer_tls_ca_file={files}/raft-ca.pem",
                f"--peer_tls_cert_file={files}/raft.pem",
                f"--peer_tls_key_file={files}/raft.key",
            ]
        if component == "agent":
            return [*server, f"--credential={files}/agent.json", f"--http_credentials={accounts}"]
        if component in ("marathon", "chronos"):
            return [
                *server,
                f"--credentials={accounts}",
                f"--mesos_authentication_principal={component}",
                f"--mesos_authentication_secret_file={files}/{component}.secret",
            ]
        return [ca, f"--secret_file={files}/{component}.json"]
