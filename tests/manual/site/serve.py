"""The web sites that the manual's examples name: `serve.py ADDRESS` serves them with and without TLS."""

import io
import json
import ssl
import sys
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def release_archive() -> bytes:
    program = b"#!/bin/sh\necho serving release 1.4\nexec sleep 86400\n"
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        member = tarfile.TarInfo("bin/serve")
        member.size, member.mode = len(program), 0o755
        archive.addfile(member, io.BytesIO(program))
    return buffer.getvalue()


def acme_directory() -> bytes:
    """Leads to Pebble, which has its own directory at another path and port."""
    paths = {"newNonce": "nonce-plz", "newAccount": "sign-me-up", "newOrder": "order-plz"}
    return json.dumps({key: f"https://acme-v02.api.letsencrypt.org:14000/{path}" for key, path in paths.items()}).encode()


DOCUMENTS = {"/shop-1.4.tgz": release_archive(), "/stats": b'{"queue": {"length": 250}}', "/directory": acme_directory()}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path not in DOCUMENTS:
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(DOCUMENTS[self.path])))
        self.end_headers()
        self.wfile.write(DOCUMENTS[self.path])


def main(address: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/srv/tls.crt", "/srv/tls.key")
    secure = ThreadingHTTPServer((address, 443), Handler)
    secure.socket = context.wrap_socket(secure.socket, server_side=True)
    threading.Thread(target=secure.serve_forever).start()
    ThreadingHTTPServer((address, 80), Handler).serve_forever()


if __name__ == "__main__":
    main(sys.argv[1])
