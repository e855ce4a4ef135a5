/** nginx in front of a node: HTTPS and HTTP/2 on another port, under a path prefix. */

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { killOnExit, listening, until } from "./cluster.js";
import { freePort } from "./ports.js";

/** A self-signed certificate for 127.0.0.1, in a temporary directory. */
export class Certificate {
  readonly dir = mkdtempSync(join(tmpdir(), "horolog-tls-"));
  readonly cert = join(this.dir, "cert.pem");
  readonly key = join(this.dir, "key.pem");

  constructor() {
    const args = ["req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-days", "2", "-subj", "/CN=localhost"];
    const extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"];
    execFileSync("openssl", [...args, ...extensions, "-keyout", this.key, "-out", this.cert], { stdio: "ignore" });
  }

  remove(): void {
    rmSync(this.dir, { recursive: true, force: true });
  }
}

export class Proxy {
  private constructor(
    /** The URL under which the node is served, with a trailing slash. */
    readonly url: string,
    private readonly nginx: ChildProcess,
    private readonly certificate: Certificate,
  ) {}

  static async start(upstream: string): Promise<Proxy> {
    const [port, certificate] = [await freePort(), new Certificate()];
    const { dir, cert, key } = certificate;
    const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${dir}/${name};`);
    // The location block is the one in docs/guides/console.md.
    const config = `
      daemon off; master_process off; pid ${dir}/pid;
      events {}
      http {
        access_log off; ${temporary.join(" ")}
        server {
          listen 127.0.0.1:${port} ssl http2;
          ssl_certificate ${cert}; ssl_certificate_key ${key};
          location /horolog/ {
            proxy_pass ${upstream}/;
            proxy_set_header Host $host;
            proxy_buffering off;
            client_max_body_size 4m;
          }
          location / { return 404; }
        }
      }`;
    writeFileSync(join(dir, "nginx.conf"), config);
    const env = { PATH: [process.env["PATH"], "/usr/sbin"].join(delimiter) };
    const nginx = killOnExit(spawn("nginx", ["-p", dir, "-c", "nginx.conf", "-e", "error.log"], { stdio: "ignore", env }));
    await once(nginx, "spawn");
    await until("nginx", () => {
      if (nginx.exitCode !== null) throw new Error(readFileSync(join(dir, "error.log"), "utf8"));
      return listening(port);
    });
    return new Proxy(`https://127.0.0.1:${port}/horolog/`, nginx, certificate);
  }

  async stop(): Promise<void> {
    const exit = once(this.nginx, "exit");
    if (this.nginx.kill("SIGKILL")) await exit;
    this.certificate.remove();
  }
}
