"""The shop's API: `app.py serve` or `app.py migrate`. Orders are in PostgreSQL, and Redis counts visits."""

import json
import os
import signal
import sys
import tomllib
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import psycopg
import redis

RELEASE = os.environ["RELEASE"]
SQL = tomllib.loads(Path(__file__).with_name("releases.toml").read_text())[RELEASE]
CACHE = redis.Redis.from_url(os.environ["REDIS_URL"], password=os.environ["REDIS_PASSWORD"])
MAX_BODY_BYTES = 1024

Response = tuple[int, dict[str, object]]


def execute(statement: str, *parameters: str) -> object:
    """Commits a statement, and returns its first value. The PG* variables name the database."""
    with psycopg.connect() as connection:
        cursor = connection.execute(statement, parameters)
        row = cursor.fetchone() if cursor.description else None
    return row[0] if row else None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.send(200, {})
        else:
            self.serve_orders(lambda: (200, {"sold": execute(SQL["count"]), "visits": CACHE.incr("visits")}))

    def do_POST(self) -> None:
        self.serve_orders(self.place_order)

    def place_order(self) -> Response:
        length = self.headers.get("Content-Length", "")
        body = self.rfile.read(int(length)) if length.isdecimal() and int(length) <= MAX_BODY_BYTES else b""
        items = parse_qs(body.decode(errors="replace")).get("item")
        if not items:
            return 400, {"error": f"expected item=NAME in at most {MAX_BODY_BYTES} bytes"}
        return 201, {"order": execute("INSERT INTO orders (item) VALUES (%s) RETURNING id", items[0])}

    def serve_orders(self, action: Callable[[], Response]) -> None:
        try:
            self.send(*(action() if self.path == "/api/orders" else (404, {"error": "not found"})))
        except (psycopg.Error, redis.RedisError) as error:
            self.log_error("%s", error)
            self.send(500, {"error": type(error).__name__})

    def send(self, status: int, fields: dict[str, object]) -> None:
        body = (json.dumps({"release": int(RELEASE), **fields}) + "\n").encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    if sys.argv[1:] == ["migrate"]:
        try:
            execute(SQL["migration"])
        except psycopg.Error as error:
            sys.exit(f"migration {RELEASE} failed: {error}")
        print(f"migration {RELEASE} done")
    elif sys.argv[1:] == ["serve"]:
        # A container's first process ignores signals that it does not handle.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        listen = os.environ.get("LISTEN") or f"{os.environ['HOST']}:{os.environ['PORT0']}"
        host, port = listen.rsplit(":", 1)
        ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
    else:
        sys.exit("usage: app.py serve|migrate")


if __name__ == "__main__":
    main()
