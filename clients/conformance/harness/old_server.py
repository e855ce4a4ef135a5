"""Makes a current node look like one that cannot validate a schedule without creating it."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .node import Node, http

REJECTION = {"type": "/problems/invalid", "status": 400, "detail": 'unknown query parameter "dry_run"; known: '}


@contextmanager
def without_dry_run(node: Node) -> Iterator[str]:
    """Runs a proxy in front of the node, and yields its URL."""

    class Proxy(BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "null")
            headers = {name: self.headers[name] for name in ("content-type", "if-match") if name in self.headers}
            if self.command == "POST" and self.path.startswith("/v1/schedules?"):
                status, text = 400, json.dumps(REJECTION)
            else:
                status, text = http(self.command, node.url + self.path, body, headers)
            self.send_response(status)
            self.send_header("content-type", "application/json" if status < 400 else "application/problem+json")
            self.send_header("content-length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward

        def log_message(self, format: str, *args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
