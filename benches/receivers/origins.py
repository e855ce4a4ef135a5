"""Starts an origin for each case: a Node.js server, alone or behind nginx."""

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from runner.servers import await_ready, free_ports, output, running

from .cases import Behaviour, Case

NGINX_CONFIG = """
daemon off;
master_process off;
pid {directory}/nginx.pid;
events {{ worker_connections 16384; }}
http {{
    access_log off;
    ssl_certificate {directory}/cert.pem;
    ssl_certificate_key {directory}/key.pem;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    {servers}
}}
"""
#: nginx must close an idle connection before Node.js does, which is after five seconds.
NGINX_SERVER = """
    upstream backend{port} {{ {upstream} keepalive 256; keepalive_timeout 3s; }}
    server {{ listen 127.0.0.1:{port} {protocol}; location / {{ proxy_pass http://backend{port}; }} }}
"""


@dataclass(frozen=True)
class Origins:
    #: By the name of the case.
    urls: dict[str, str]
    ca_file: Path
    #: Has a line for each request that has ended.
    request_log: Path


def create_certificate(directory: Path) -> None:
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", "/CN=receiver", "-addext", "subjectAltName=IP:127.0.0.1"]
    command += ["-addext", "basicConstraints=critical,CA:FALSE"]
    output(*command, "-keyout", directory / "key.pem", "-out", directory / "cert.pem")


def backends_of(case: Case) -> list[Behaviour]:
    if not case.balancer:
        return [case.behaviour]
    return [replace(case.behaviour, workers=workers) for workers in case.balancer.workers]


def nginx_server(case: Case, port: str, backend_ports: list[str]) -> str:
    directives = [f"server 127.0.0.1:{backend};" for backend in backend_ports]
    if case.balancer and case.balancer.uses_least_conn:
        directives.insert(0, "least_conn;")

    protocol = "ssl http2" if case.server.is_http2 else ""
    return NGINX_SERVER.format(port=port, upstream=" ".join(directives), protocol=protocol)


@contextmanager
def start(directory: Path, cases: list[Case]) -> Iterator[Origins]:
    create_certificate(directory)
    ports = iter(free_ports(sum(1 + len(backends_of(case)) for case in cases)))

    urls = {}
    backends = []
    proxies = []
    for case in cases:
        server = case.server
        proxy = next(ports)
        behaviours = {next(ports): behaviour for behaviour in backends_of(case)}
        for backend, behaviour in behaviours.items():
            is_http2 = server.is_http2 and not server.is_nginx
            backends.append({"port": int(backend), "http2": is_http2} | asdict(behaviour))

        proxies.append(nginx_server(case, proxy, list(behaviours)))
        urls[case.name] = (
            f"{'https' if server.is_http2 else 'http'}://127.0.0.1:{proxy if server.is_nginx else backend}"
        )

    node_config = directory / "receiver.json"
    node_config.write_text(
        json.dumps({"cert": f"{directory}/cert.pem", "key": f"{directory}/key.pem", "origins": backends})
    )
    nginx_config = directory / "nginx.conf"
    nginx_config.write_text(NGINX_CONFIG.format(directory=directory, servers="".join(proxies)))

    request_log = directory / "requests"
    nginx_log = directory / "nginx.log"
    with (
        running(["node", str(Path(__file__).with_name("receiver.mjs").resolve()), str(node_config)], request_log),
        running(["nginx", "-e", "stderr", "-c", str(nginx_config)], nginx_log),
    ):
        await_ready(lambda: socket.create_connection(("127.0.0.1", int(backend))).close(), request_log)
        await_ready(lambda: socket.create_connection(("127.0.0.1", int(proxy))).close(), nginx_log)
        yield Origins(urls, directory / "cert.pem", request_log)
