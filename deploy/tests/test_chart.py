"""Installs the chart with helm into a real control plane, whose pods run as processes."""

import base64
import json
import os
import signal
import tempfile
import time
import urllib.error
from pathlib import Path
from typing import Any

import sandbox
from client import Client
from control_plane import ControlPlane
from pods import Pod, Pods
from sandbox import CHART, run, until
from test_files import VARIANTS, render

NAME = "process-hub"
# cert-manager is not installed, so its resource gets a definition that accepts any field.
CERTIFICATES = {
    "metadata": {"name": "certificates.cert-manager.io"},
    "spec": {
        "group": "cert-manager.io",
        "scope": "Namespaced",
        "names": {"kind": "Certificate", "plural": "certificates"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}


class Chart(sandbox.Case):
    plane: ControlPlane

    @classmethod
    def setUpClass(cls) -> None:
        home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.plane = ControlPlane(home, Path(os.environ["DEPLOY_LOGS"]))
        cls.addClassCleanup(cls.plane.stop)
        cls.plane.ask("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", CERTIFICATES)

    def setUp(self) -> None:
        super().setUp()
        self.namespace = self._testMethodName.replace("_", "-")
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
        self.plane.ask("/api/v1/namespaces", {"metadata": {"name": self.namespace, "labels": labels}})
        self.pods = Pods(self.plane, self.namespace, self.dir, self.logs)
        self.addCleanup(self.pods.stop)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.namespace, *arguments, stdin=stdin)

    def helm(self, **values: Any) -> None:
        flags = ["--install", "--reset-then-reuse-values", "--values=-", "--namespace", self.namespace]
        run("helm", "upgrade", NAME, CHART, *flags, stdin=json.dumps(values))

    def client(self) -> Client:
        token = base64.b64decode(self.plane.ask(f"{self.pods.path}/secrets/{NAME}")["data"]["token"]).decode()
        return Client(lambda: self.pods.endpoints.get(NAME, []), token, f"{NAME}.{self.namespace}.svc")

    def settle(self, client: Client, count: int, has_quorum: bool = True) -> None:
        """Waits for the end of a change, in which every pod that ended must have left in order."""
        self.kubectl("rollout", "status", f"statefulset/{NAME}")
        until(f"{count} pods run", lambda: len(self.pods.running()) == count)
        client.await_nodes(count, has_quorum)
        self.assertEqual([exit for exit in self.pods.exits if exit[1]], [])
        self.assertEqual(self.pods.errors, [])

    def uids(self) -> set[str]:
        return {pod.uid for pod in self.pods.running().values()}

    def roll(self, client: Client, **values: Any) -> None:
        before = self.uids()
        self.helm(podAnnotations={"rolled": str(time.time())}, **values)
        self.settle(client, values.get("replicas", len(before)))
        self.assertFalse(before & self.uids())

    def evict(self, pod: str) -> Any:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return self.plane.ask(f"{self.pods.path}/pods/{pod}/eviction", eviction)

    def test_api_server_accepts_every_variant(self) -> None:
        apply = ["apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
        for values in VARIANTS:
            self.kubectl(*apply, stdin=render(values))
        self.kubectl(*apply, stdin=render({}, release="a.b" + "c" * 50))
        with self.assertRaisesRegex(RuntimeError, "unknown field"):
            self.kubectl(*apply, stdin=render({"podSecurityContext": {"runAsUsr": 1}}))
        with self.assertRaisesRegex(RuntimeError, "would violate PodSecurity"):
            self.kubectl(*apply, stdin=render({"securityContext": {"allowPrivilegeEscalation": True}}))

    def test_notes_mend_a_failed_first_install(self) -> None:
        self.helm(extraArgs=["--mistyped"])
        until("all pods have got the wrong flag", lambda: len(self.pods.running()) == 3)
        self.helm(extraArgs=[])
        notes = run("helm", "get", "notes", NAME, "--namespace", self.namespace)
        [command] = [line for line in notes.splitlines() if "delete pods" in line]
        run(*command.split())
        self.kubectl("rollout", "status", f"statefulset/{NAME}")
        self.client().await_nodes(3, True)

    def test_cluster_survives_rolls_and_scaling(self) -> None:
        with self.stage("first start"):
            self.helm()
            client = self.client()
            self.settle(client, 3)
            client.begin()
        with self.stage("roll"):
            self.roll(client)
        with self.stage("one eviction is allowed, a second is not"):
            until("the budget allows an eviction", lambda: self.evict(f"{NAME}-0"))
            with self.assertRaisesRegex(urllib.error.HTTPError, "429"):
                self.evict(f"{NAME}-1")
            until("the pod has left", lambda: len(self.pods.exits) == 4)
            self.settle(client, 3)
        first = self.uids()
        with self.stage("from 3 to 7 nodes; the new ones found no cluster while they are cut off"):
            self.scale_up_behind_a_cut(client)
        with self.stage("from 7 to 3 at once"):
            self.helm(replicas=3)
            self.settle(client, 3)
        self.assertEqual(self.uids(), first, "scaling restarts no other pod")
        with self.stage("to 5, with the earlier volumes"):
            self.helm(replicas=5)
            self.settle(client, 5)
        with self.stage("to 3 and a roll in one upgrade"):
            self.roll(client, replicas=3)
        client.end()

    def scale_up_behind_a_cut(self, client: Client) -> None:
        old = self.pods.running()

        def route(verb: str, pod: Pod) -> None:
            for other in old.values():
                pod.host.ip("route", verb, "blackhole", other.host.address)

        self.pods.before_start = lambda pod: route("add", pod)
        self.helm(replicas=7)
        until("seven pods run", lambda: len(self.pods.running()) == 7)
        self.pods.before_start = lambda _: None
        new = [pod for name, pod in self.pods.running().items() if name not in old]
        # Nodes that had met would found a cluster after nine seconds.
        deadline = time.monotonic() + 15
        while time.monotonic() < deadline:
            self.assertEqual(len(client.ready()), 3)
            time.sleep(0.5)
        for pod in new:
            self.assertEqual(client.ask("/v1/hubs", at=pod.host.address)[0]["nodes"], [pod.name])
            route("delete", pod)
        self.settle(client, 7)

    def test_minimum_rises_and_falls(self) -> None:
        self.helm(leaveDelay=3)
        client = self.client()
        self.settle(client, 3)
        client.begin()
        with self.stage("5 nodes and a minimum of 5 in one upgrade"):
            self.roll(client, replicas=5, quorum={"minReplicas": 5})
        with self.assertRaisesRegex(RuntimeError, "first upgrade with the new quorum values"):
            self.helm(replicas=3, quorum={"minReplicas": 3})
        with self.stage("a minimum of 3, then 3 nodes"):
            self.roll(client, quorum={"minReplicas": 3})
            self.helm(replicas=3)
            self.settle(client, 3)
        client.end()

    def test_children_return_after_all_pods_die(self) -> None:
        self.helm(
            children='[[child]]\nid = "declared"\nkind = "echo"\n',
            store={"url": "sqlite:/store/children?one_machine"},
            extraVolumes=[{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}],
            extraVolumeMounts=[{"name": "shared", "mountPath": "/store"}],
        )
        client = self.client()
        self.settle(client, 3)
        client.begin()
        tally = "/v1/hubs/demo/durable/tally/t/call?timeout_ms=60000"
        self.assertEqual(client.ask(tally, {"add": 7})["value"], 7)
        until("the manifest's child runs", lambda: client.ask("/v1/hubs/demo/children/declared/call", "hello"))
        until("all counters were called", lambda: all(client.sums.values()))
        client.end()
        with self.stage("all pods are killed, and return at other addresses"):
            for pod in self.pods.running().values():
                assert pod.container
                pod.container.signal(signal.SIGKILL)
            self.kubectl("delete", "pods", "--all", "--wait=false")
            until("they have ended", lambda: len(self.pods.exits) == 3)
            self.pods.exits.clear()
            self.settle(client, 3)
            client.await_counters()
        self.assertEqual(client.ask(tally, {"add": 1})["value"], 8)

    def test_certificate_of_cert_manager_serves_all_pods(self) -> None:
        self.helm(cluster="blue", tls={"source": "certManager", "certManager": {"issuerRef": {"name": "ca"}}})
        self.issue(json.loads(self.kubectl("get", "certificate", NAME, "--output=json"))["spec"])
        client = self.client()
        self.settle(client, 3)
        self.helm(replicas=4)
        self.settle(client, 4)

    def issue(self, wanted: Any) -> None:
        """Writes the Secret that cert-manager's CA issuer would write for this Certificate."""
        key, certificate, authority, signer = (f"{self.dir}/{name}" for name in ["tls.key", "tls.crt", "ca.crt", "key"])
        run("openssl", "req", "-x509", "-nodes", "-subj", "/CN=ca", "-keyout", signer, "-out", authority)
        run("openssl", "ecparam", "-genkey", "-noout", "-name", f"P-{wanted['privateKey']['size']}", "-out", key)
        usages = [usage.replace(" auth", "Auth") for usage in wanted["usages"] if usage.endswith(" auth")]
        run(
            *["openssl", "req", "-x509", "-subj", f"/CN={wanted['commonName']}", "-key", key, "-out", certificate],
            *["-CA", authority, "-CAkey", signer, "-addext", "basicConstraints=CA:FALSE"],
            *["-addext", "extendedKeyUsage=" + ",".join(usages)],
            *["-addext", "subjectAltName=" + ",".join(f"URI:{uri}" for uri in wanted["uris"])],
        )
        files = [f"--from-file={file}" for file in [key, certificate, authority]]
        self.kubectl("create", "secret", "generic", wanted["secretName"], "--type=kubernetes.io/tls", *files)

    def test_own_program_needs_only_the_variables(self) -> None:
        script = """exec process-hub node --name "$POD_NAME" --listen "$POD_IP:7401" --join "$NODE_JOIN" \
            --cluster "$NODE_CLUSTER" --partition "$NODE_PARTITION" --cookie-file "$NODE_COOKIE_FILE" \
            --accept-plaintext --admin 0.0.0.0:7501 --admin-token-file "$PROCESS_HUB_TOKEN_FILE" """
        off = {"enabled": False}
        self.helm(command=["sh", "-c"], args=[script], quorum=off, persistence=off, tls={"source": "none"})
        client = self.client()
        client.headers["host"] = "localhost"
        self.settle(client, 3, has_quorum=False)


if __name__ == "__main__":
    sandbox.main()
