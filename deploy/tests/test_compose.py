"""Runs the command lines of the compose file as processes."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import sandbox
from client import Client
from sandbox import USER, Container, Host, directory, instruction, publish, until
from test_files import compose

THREE, MORE = ["n1", "n2", "n3"], ["n4", "n5"]


class Compose(sandbox.Case):
    def setUp(self) -> None:
        super().setUp()
        self.services = compose()["services"]
        self.hosts: dict[str, Host] = {}
        self.containers: dict[str, Container] = {}
        self.ready: list[str] = []

    def start(self, name: str, host: Host, command: list[str] | None = None) -> Container:
        """Starts a service's own command, or another one as `docker exec` would."""
        service = self.services[name]
        # A new volume takes the owner and mode of the image's directory.
        mounts = {
            one["target"]: (directory(self.dir / one["source"], USER, USER, 0o700), one.get("read_only", False))
            for one in service["volumes"]
        }
        command = command or [word.replace("$$", "$") for word in [*service["entrypoint"], *service["command"]]]
        container = Container(host, command, service.get("environment", {}), mounts, self.logs / f"{name}.log")
        self.addCleanup(container.stop, 0)
        return container

    def up(self, names: list[str]) -> None:
        """`docker compose up --wait`."""
        self.assertEqual(self.start("setup", Host()).process.wait(), 0)
        self.hosts |= {name: Host() for name in names}
        publish([(host.address, name) for name, host in self.hosts.items()])
        self.containers |= {name: self.start(name, self.hosts[name]) for name in names}
        check = json.loads(instruction("HEALTHCHECK").split(" CMD ")[1])
        until("all are healthy", lambda: all(self.start(n, self.hosts[n], check).process.wait() == 0 for n in names))
        self.ready = [host.address for host in self.hosts.values()]

    def stop(self, names: list[str]) -> None:
        """`docker compose stop`."""
        self.ready = [host.address for name, host in self.hosts.items() if name not in names]

        def stop(name: str) -> int:
            parts = re.findall(r"(\d+)([ms])", self.services[name]["stop_grace_period"])
            return self.containers[name].stop(sum(int(count) * (60 if unit == "m" else 1) for count, unit in parts))

        with ThreadPoolExecutor() as pool:
            self.assertEqual(list(pool.map(stop, names)), [0] * len(names))
        for name in names:
            self.hosts.pop(name).remove()

    def test_services_survive_a_roll_and_scaling(self) -> None:
        with self.stage("first start"):
            self.up(THREE)
            client = Client(lambda: self.ready, (self.dir / "secrets/token").read_text().strip())
            client.await_nodes(3)
            client.begin()
        self.assertEqual(self.start("n1", self.hosts["n1"], ["process-hub", "hubs"]).process.wait(), 0)
        with self.stage("to 5 nodes, and back"):
            self.up(MORE)
            client.await_nodes(5)
            self.stop(MORE)
            client.await_nodes(3)
        with self.stage("roll"):
            for name in THREE:
                self.stop([name])
                self.up([name])
            client.await_nodes(3)
        client.end()
        with self.stage("all stop, and start again"):
            self.stop(THREE)
            self.up(THREE)
            client.await_counters()


if __name__ == "__main__":
    sandbox.main()
