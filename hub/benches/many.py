#!/usr/bin/env python3
"""Starts many nodes of a `process-hub` program at once, and prints what their agreement costs.

With --children, the nodes then hold that many children through a kill of some nodes and their return. Several programs
form one mixed cluster. The nodes run in their own network namespace, whose connections the kernel counts. Linux only.
"""

import argparse
import contextlib
import fcntl
import http.client
import json
import os
import re
import secrets
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

# The first ports for links and for the admin API. Both lie below the ports of outgoing connections.
LINKS, ADMIN = 10_000, 20_000
BATCH = 5_000
POLL_S = 0.2


def enter_namespace() -> None:
    if "IN_NAMESPACE" not in os.environ:
        command = ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "IN_NAMESPACE": "1"})
    set_flags, up = 0x8914, 1
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sH22x", b"lo", up))


class Cluster:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.requests = 0
        # One explicit secret as cookie and token, because the defaults of the programs may differ.
        self.secret = secrets.token_hex()
        self.scratch = tempfile.TemporaryDirectory()
        self.secret_file = Path(self.scratch.name) / "secret"
        self.secret_file.write_text(self.secret)

    def start(self, node: int) -> None:
        program = self.args.programs[node % len(self.args.programs)]
        flags = [f"--name=n{node}", f"--listen=127.0.0.1:{LINKS + node}", f"--admin=127.0.0.1:{ADMIN + node}"]
        flags += [f"--cookie-file={self.secret_file}", f"--admin-token-file={self.secret_file}"]
        flags.append(f"--join=127.0.0.1:{LINKS}" if node else "--set=first_start=true")
        with open(self.args.logs / f"n{node}.log" if self.args.logs else os.devnull, "ab") as log:
            self.nodes[node] = subprocess.Popen([program, "node", *flags], stdout=log, stderr=log)

    def kill(self, nodes: list[int]) -> None:
        for node in nodes:
            self.nodes[node].kill()
        for node in nodes:
            self.nodes.pop(node).wait()

    def ask(self, node: int, path: str, body: object = None) -> str:
        self.requests += 1
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", ADMIN + node, timeout=self.args.limit)) as to:
            text = json.dumps(body) if body else None
            headers = {"content-type": "application/json", "authorization": f"Bearer {self.secret}"}
            to.request("POST" if body else "GET", path, text, headers)
            reply = to.getresponse()
            if reply.status != 200:
                raise ConnectionError(f"n{node} answers {path} with {reply.status}: {reply.read().decode()}")
            return reply.read().decode()

    def agrees(self, node: int, children: int) -> bool:
        """Whether the node is ready, and sees all nodes and one instance of each child, in fair shares."""
        if self.nodes[node].poll() is not None:
            raise SystemExit(f"n{node} has ended: run with --logs to see why")
        try:
            self.ask(node, "/v1/ready")
            hub = json.loads(self.ask(node, "/v1/hubs"))[0]
        except ConnectionError:
            return False
        names = {f"n{other}" for other in self.nodes}
        shares = [hub["running"].get(name, 0) for name in names]
        mean = children / len(names)
        return set(hub["nodes"]) == names and sum(shares) == children and min(shares) >= 0.95 * mean - 5 * mean**0.5

    def processor(self) -> float:
        stats = (Path(f"/proc/{process.pid}/stat").read_text() for process in self.nodes.values())
        return sum(int(ticks) for stat in stats for ticks in stat.rsplit(")")[-1].split()[11:13]) / os.sysconf(
            "SC_CLK_TCK"
        )

    def frames(self) -> int:
        pages = (self.ask(node, "/metrics") for node in self.nodes)
        return sum(
            int(count) for page in pages for count in re.findall(r"(?m)^process_hub_frames_sent_total.* (\d+)", page)
        )

    def dials(self) -> int:
        names, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line[:4] == "Tcp:")
        return int(values[names.index("ActiveOpens")]) - self.requests

    @contextlib.contextmanager
    def measure(self, event: str, children: int) -> Iterator[None]:
        """Prints the costs from the beginning of the block until all nodes agree."""
        frames, dials, processor, began = self.frames(), self.dials(), self.processor(), time.monotonic()
        yield
        while not (agreed := all(self.agrees(node, children) for node in self.nodes)):
            if time.monotonic() > began + self.args.limit:
                break
            time.sleep(POLL_S)
        took, processor, dials = time.monotonic() - began, self.processor() - processor, self.dials() - dials
        # A node updates its metrics once a second.
        time.sleep(1)
        frames, pairs = self.frames() - frames, len(self.nodes) * (len(self.nodes) - 1) / 2
        print(
            f"| {event} | {took:.1f} s | {processor:.1f} s | {frames / pairs:.0f} | {dials / pairs:.2f} |", flush=True
        )
        if not agreed:
            raise SystemExit("the nodes do not agree yet: raise --limit, or run with --logs")


@contextlib.contextmanager
def slowed(cluster: Cluster, factor: int) -> Iterator[None]:
    """Stops all nodes between slices of 10 ms, as a processor limit would."""
    done = threading.Event()

    def send(number: int) -> None:
        for process in list(cluster.nodes.values()):
            process.send_signal(number)

    def throttle() -> None:
        # On a busy machine a slice overshoots, so the pause follows the measured time.
        began = time.monotonic()
        while factor > 1 and not done.wait(0.01):
            send(signal.SIGSTOP)
            done.wait((factor - 1) * (time.monotonic() - began))
            began = time.monotonic()
            send(signal.SIGCONT)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def start_children(cluster: Cluster, count: int) -> None:
    with cluster.measure(f"{count} children start", count):
        for first in range(0, count, BATCH):
            children = [{"id": f"c{n}", "kind": "counter"} for n in range(first, min(count, first + BATCH))]
            result = cluster.ask(0, "/v1/hubs/demo/children", {"children": children, "timeout_ms": 120_000})
            if json.loads(result)["status"] != "ok":
                raise SystemExit(f"a start has failed: {result[-500:]}")


def kill_and_return(cluster: Cluster, count: int, victims: list[int]) -> None:
    # The counters of the victims end with their processes, so only the survivors are measured.
    doomed = Cluster(cluster.args)
    doomed.nodes = {node: cluster.nodes.pop(node) for node in victims}
    try:
        with cluster.measure(f"{len(victims)} are killed", count):
            doomed.kill(victims)
    finally:
        doomed.kill(list(doomed.nodes))
    with cluster.measure(f"{len(victims)} return", count):
        for node in victims:
            cluster.start(node)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", help="the paths of release builds")
    parser.add_argument("--nodes", type=int, default=40)
    parser.add_argument("--children", type=int, default=0)
    parser.add_argument("--kill", type=int, default=10, help="how many nodes are killed, with --children")
    parser.add_argument("--rounds", type=int, default=1, help="how often those are killed and return")
    parser.add_argument("--slowdown", type=int, default=1, help="how many times slower the nodes run as they start")
    parser.add_argument("--limit", type=int, default=300, help="the seconds that each event may take")
    parser.add_argument("--logs", type=Path, help="an existing directory for the nodes' logs")
    args = parser.parse_args()
    if args.nodes - (args.kill if args.children else 0) < 2:
        parser.error("at least two nodes must stay: raise --nodes, or lower --kill")
    enter_namespace()
    cluster = Cluster(args)
    print("| event | time | processor time | frames a pair | dials a pair |\n|---|---|---|---|---|")
    try:
        with slowed(cluster, args.slowdown), cluster.measure(f"{args.nodes} nodes start", 0):
            for node in range(args.nodes):
                cluster.start(node)
        if args.children:
            start_children(cluster, args.children)
            for _ in range(args.rounds):
                kill_and_return(cluster, args.children, list(range(args.nodes - args.kill, args.nodes)))
    finally:
        cluster.kill(list(cluster.nodes))


main()
