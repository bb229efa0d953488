"""Does the work of scheduler, kubelet and name server for one namespace, with processes in place of containers.

It follows each pod's commands, variables, volumes, user, startup and readiness probes, and grace period. It restarts no
container: a test sees every exit.
"""

import base64
import contextlib
import http.client
import os
import re
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from control_plane import ControlPlane
from sandbox import ENTRYPOINT, Container, Host, directory, publish, until


class Pods:
    """Runs the pods of a namespace until `stop`."""

    def __init__(self, plane: ControlPlane, namespace: str, volumes: Path, logs: Path) -> None:
        self.plane, self.namespace, self.volumes, self.logs = plane, namespace, volumes, logs
        self.path = f"/api/v1/namespaces/{namespace}"
        self.pods: dict[str, Pod] = {}
        self.exits: list[tuple[str, int]] = []
        self.errors: list[str] = []
        # The ready addresses of each Service.
        self.endpoints: dict[str, list[str]] = {}
        self.before_start: Callable[[Pod], None] = lambda _: None
        self.stopping = threading.Event()
        self.thread = self.spawn(self.follow)

    def spawn(self, work: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())
                traceback.print_exc()

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def follow(self) -> None:
        while not self.stopping.wait(0.5):
            for found in self.plane.ask(f"{self.path}/pods")["items"]:
                uid = found["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods = {**self.pods, uid: Pod(self, found)}
                if "deletionTimestamp" in found["metadata"]:
                    self.pods[uid].deleted.set()
            self.publish_endpoints()

    def publish_endpoints(self) -> None:
        names, endpoints = [], dict[str, list[str]]()
        for part in self.plane.ask(f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices")["items"]:
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            name = f"{service}.{self.namespace}.svc.cluster.local"
            for endpoint in filter(lambda endpoint: endpoint["conditions"]["ready"], part["endpoints"] or []):
                address = endpoint["addresses"][0]
                endpoints.setdefault(service, []).append(address)
                if "hostname" in endpoint:
                    names += [(address, name), (address, f"{endpoint['hostname']}.{name}")]
        self.endpoints = endpoints
        publish(names)

    def running(self) -> dict[str, "Pod"]:
        return {pod.name: pod for pod in self.pods.values() if pod.container and pod.thread.is_alive()}

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        for pod in self.pods.values():
            pod.grace = 0
            pod.deleted.set()
        for pod in self.pods.values():
            pod.thread.join()


class Pod:
    """One pod, from its creation to its removal."""

    def __init__(self, pods: Pods, found: Any) -> None:
        self.pods, self.plane, self.spec = pods, pods.plane, found["spec"]
        self.name, self.uid = found["metadata"]["name"], found["metadata"]["uid"]
        self.path = f"{pods.path}/pods/{self.name}"
        self.grace: int = self.spec["terminationGracePeriodSeconds"]
        self.deleted = threading.Event()
        self.host = Host()
        self.container: Container | None = None
        self.thread = pods.spawn(self.work)

    def work(self) -> None:
        self.plane.ask(f"{self.path}/binding", {"metadata": {"name": self.name}, "target": {"name": "machine"}})
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
        self.pods.before_start(self)
        for first in self.spec.get("initContainers", []):
            assert self.start(first, volumes).process.wait() == 0, f"{self.name}: {first['name']} failed"
        [node] = self.spec["containers"]
        self.container = self.start(node, volumes)
        self.report(ready=False)
        has_started, was_ready, failures = False, False, 0
        while not self.deleted.wait(node["readinessProbe"]["periodSeconds"]):
            has_started = has_started or self.probe(node, "startupProbe")
            passes = has_started and self.probe(node, "readinessProbe")
            failures = 0 if passes else failures + 1
            ready = passes or (was_ready and failures < node["readinessProbe"]["failureThreshold"])
            if ready != was_ready:
                assert not ready or self.probe(node, "livenessProbe"), f"{self.name} is ready but not live"
                self.report(was_ready := ready)
        self.pods.exits.append((self.name, self.container.stop(self.grace)))
        self.host.remove()
        self.plane.ask(self.path, {"gracePeriodSeconds": 0}, "DELETE")

    def volume(self, volume: Any) -> Path:
        group = self.spec["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            return directory(self.pods.volumes / claim["claimName"], 0, group, 0o2775)
        path = directory(self.pods.volumes / self.uid / volume["name"], 0, group, 0o2777)
        if source := volume.get("secret"):
            secret = until(
                "the secret exists", lambda: self.plane.ask(f"{self.pods.path}/secrets/{source['secretName']}")
            )
            files = {name: base64.b64decode(data) for name, data in secret["data"].items()}
        elif source := volume.get("configMap"):
            data = self.plane.ask(f"{self.pods.path}/configmaps/{source['name']}")["data"]
            files = {name: text.encode() for name, text in data.items()}
        else:
            assert "emptyDir" in volume, volume
            return path
        for name, content in files.items():
            (path / name).write_bytes(content)
            os.chmod(path / name, source["defaultMode"])
        return path

    def start(self, container: Any, volumes: dict[str, Path]) -> Container:
        fields = {"metadata.name": self.name, "status.podIP": self.host.address}
        env = {
            one["name"]: one["value"] if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
            for one in container["env"]
        }
        words = [*container.get("command", ENTRYPOINT), *container["args"]]
        command = [re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], word) for word in words]
        mounts = {m["mountPath"]: (volumes[m["name"]], m.get("readOnly", False)) for m in container["volumeMounts"]}
        log = self.pods.logs / f"{self.name}.log"
        return Container(self.host, command, env, mounts, log, self.spec["securityContext"]["runAsUser"])

    def probe(self, container: Any, kind: str) -> bool:
        get = container[kind]["httpGet"]
        [port] = [port["containerPort"] for port in container["ports"] if port["name"] == get["port"]]
        connection = http.client.HTTPConnection(self.host.address, port, timeout=container[kind]["timeoutSeconds"])
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", get["path"])
            return connection.getresponse().status == 200
        return False

    def report(self, ready: bool) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": now}
        address = self.host.address
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [condition]}
        self.plane.ask(f"{self.path}/status", {"status": status}, "PATCH")
