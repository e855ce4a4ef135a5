"""Runs a real nginx as a gateway whose responses a scenario can switch."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .ports import free_port
from .tls import Certificate
from .waiting import eventually

HTML = "'<html><body>not here</body></html>'"
FOREIGN_PROBLEM = """'{"type":"about:blank","title":"Not Found","status":404,"detail":"no route"}'"""
UNKNOWN_ROUTE = """'{"type":"/problems/no-such-path","title":"Route not found","status":404,"detail":"no route"}'"""

#: What a gateway may answer instead of the cluster: the media type, and the arguments of `return`.
FOREIGN_RESPONSES = {
    "html-404": ("text/html", "404"),
    "html-400": ("text/html", "400"),
    "html-401": ("text/html", "401"),
    "html-403": ("text/html", "403"),
    "html-408": ("text/html", f"408 {HTML}"),
    "html-413": ("text/html", "413"),
    "html-503": ("text/html", "503"),
    "html-522": ("text/html", f"522 {HTML}"),
    "html-200": ("text/html", f"200 {HTML}"),
    "json-200": ("application/json", """200 '{"status":"ok"}'"""),
    "empty-204": ("text/plain", "204"),
    "redirect": ("text/html", "302 /sign-in"),
    "problem-404": ("application/problem+json", f"404 {FOREIGN_PROBLEM}"),
    "closed": ("text/plain", "444"),
}
RESPONSES = FOREIGN_RESPONSES | {"unknown-route": ("application/problem+json", f"404 {UNKNOWN_ROUTE}")}


class Nginx:
    def __init__(self, directory: Path, upstream: str, certificate: Certificate | None = None) -> None:
        self._directory = directory
        port = free_port()
        self.address = f"127.0.0.1:{port}"
        self.url = f"{'https' if certificate else 'http'}://{self.address}"
        directory.mkdir()
        (directory / "nginx.conf").write_text(self._configuration(upstream, certificate))
        command = [shutil.which("nginx") or "/usr/sbin/nginx", "-p", directory, "-c", "nginx.conf", "-e", "error.log"]
        self._process = subprocess.Popen(command)

        def is_listening() -> bool:
            assert self._process.poll() is None, self.error_log
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        eventually("nginx", is_listening)

    def _configuration(self, upstream: str, certificate: Certificate | None) -> str:
        tls = f"ssl_certificate {certificate.chain}; ssl_certificate_key {certificate.key};" if certificate else ""
        # A file named after a response turns it on, so a switch needs no reload and keeps connections open.
        switches = "\n".join(
            f"if (-f {self._directory}/faults/{name}) {{ rewrite ^ /faults/{name} last; }}\n"
            f"if (-f {self._directory}/faults$uri/{name}) {{ rewrite ^ /faults/{name} last; }}"
            for name in RESPONSES
        )
        responses = "\n".join(
            f"location = /faults/{name} {{ internal; default_type {media_type}; return {arguments}; }}"
            for name, (media_type, arguments) in RESPONSES.items()
        )
        return f"""
            daemon off; master_process off; pid nginx.pid;
            events {{ worker_connections 1024; }}
            http {{
                log_format short '$request_uri $uri';
                access_log access.log short;
                client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
                uwsgi_temp_path uwsgi; scgi_temp_path scgi;
                server {{
                    listen {self.address} {"ssl" if certificate else ""}; {tls}
                    location / {{
                        {switches}
                        proxy_pass http://{upstream};
                        proxy_http_version 1.1;
                    }}
                    {responses}
                }}
            }}"""

    @contextmanager
    def responding(self, response: str, path: str = "") -> Iterator[None]:
        """Answers all requests, or those for `path`, with one of `RESPONSES`."""
        switch = Path(f"{self._directory}/faults{path}/{response}")
        switch.parent.mkdir(parents=True, exist_ok=True)
        switch.touch()
        try:
            yield
        finally:
            switch.unlink()

    def count(self, path: str, response: str | None = None) -> int:
        """Counts the finished requests for a path that got this response, or else were passed on."""
        served = f"/faults/{response}" if response else path
        return (self._directory / "access.log").read_text().splitlines().count(f"{path} {served}")

    @property
    def error_log(self) -> str:
        return (self._directory / "error.log").read_text()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
