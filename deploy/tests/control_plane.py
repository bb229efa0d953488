"""The real etcd, API server and controllers of Kubernetes, on loopback."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from sandbox import run, until

SERVER = "https://127.0.0.1:6443"


class ControlPlane:
    """Starts the servers, and points helm and kubectl at them."""

    def __init__(self, home: Path, logs: Path) -> None:
        self.logs, self.token = logs, secrets.token_hex()
        self.servers: list[subprocess.Popen[bytes]] = []
        key, certificate, tokens, config = (home / name for name in ["key", "certificate", "tokens", "config"])
        run(
            *["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-days", "1"],
            *["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)],
        )
        tokens.write_text(f"{self.token},test,test,system:masters\n")
        os.environ["KUBECONFIG"] = str(config)
        os.environ["KUBECACHEDIR"] = str(home / "cache")
        run("kubectl", "config", "set-cluster", "test", f"--server={SERVER}", f"--certificate-authority={certificate}")
        run("kubectl", "config", "set-credentials", "test", f"--token={self.token}")
        run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test")
        run("kubectl", "config", "use-context", "test")
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)

        self.start("etcd", f"--data-dir={home}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.78.0.0/24",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={SERVER}",
        )
        until("the API server is ready", lambda: self.ask("/api/v1/namespaces/default"))
        self.start(
            "kube-controller-manager",
            f"--kubeconfig={config}",
            "--secure-port=0",
            "--leader-elect=false",
            "--controllers=statefulset,disruption,endpointslice,serviceaccount",
        )
        until("the controllers run", lambda: self.ask("/api/v1/namespaces/default/serviceaccounts/default"))
        self.ask("/api/v1/nodes", {"metadata": {"name": "machine"}})

    def start(self, *command: str) -> None:
        with (self.logs / f"{command[0]}.log").open("w") as log:
            self.servers.append(subprocess.Popen(command, stdout=log, stderr=log))

    def ask(self, path: str, body: Any = None, method: str | None = None) -> Any:
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"authorization": f"Bearer {self.token}", "content-type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with self.opener.open(request, timeout=60) as answer:
            return json.load(answer)

    def stop(self) -> None:
        for server in self.servers:
            server.kill()
            server.wait()
