"""Creates certificates, and makes a driver trust one."""

import subprocess
from pathlib import Path

STORE_PASSWORD = "conformance"


def run(directory: Path, command: str) -> None:
    subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)


class Certificate:
    """A certificate for 127.0.0.1, issued by an authority of its own."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.chain, self.key = directory / "server.pem", directory / "server.key"
        directory.mkdir()
        create = "openssl req -x509 -days 2 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        run(directory, f"{create} -subj /CN={directory.name} -addext keyUsage=keyCertSign -keyout ca.key -out ca.pem")
        run(
            directory,
            f"{create} -subj /CN=127.0.0.1 -CA ca.pem -CAkey ca.key -keyout server.key -out server.pem"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        )

    def trust(self, language: str) -> dict[str, str]:
        """Returns the environment variables with which that language's runtime trusts the authority."""
        if language != "java":
            return dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(self._directory / "ca.pem"))
        store = self._directory / "trust.p12"
        run(
            self._directory, f"keytool -importcert -noprompt -file ca.pem -keystore {store} -storepass {STORE_PASSWORD}"
        )
        options = f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}"
        return {"JAVA_TOOL_OPTIONS": options}
