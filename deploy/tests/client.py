"""A user of a deployed cluster, who counts its calls and checks that no state was lost."""

import http.client
import itertools
import json
import threading
from collections.abc import Callable, Sequence
from typing import Any

from sandbox import until

COUNTERS = [f"c{number}" for number in range(24)]


class Client:
    """Calls the admin API of the nodes that `ready` names, in turn, as a load balancer would."""

    def __init__(self, ready: Callable[[], Sequence[str]], token: str, host: str = "localhost") -> None:
        self.ready, self.turns = ready, itertools.count()
        self.headers = {"authorization": f"Bearer {token}", "content-type": "application/json", "host": host}
        self.sums = dict.fromkeys(COUNTERS, 0)
        self.failures: list[str] = []
        self.stopping = threading.Event()
        self.caller = threading.Thread(target=self.keep_calling, daemon=True)

    def ask(self, path: str, body: Any = None, at: str | None = None) -> Any:
        if at is None:
            ready = until("a node is ready", self.ready)
            at = ready[next(self.turns) % len(ready)]
        connection = http.client.HTTPConnection(at, 7501, timeout=60)
        try:
            method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
            connection.request(method, path, text, self.headers)
            answer = connection.getresponse()
            if answer.status != 200:
                raise OSError(f"{at}{path}: {answer.status} {answer.read()!r}")
            return json.load(answer)
        finally:
            connection.close()

    def add(self, counter: str, amount: int) -> int:
        return int(self.ask(f"/v1/hubs/demo/children/{counter}/call?timeout_ms=30000", {"add": amount})["value"])

    def begin(self) -> None:
        """Starts the counters, and calls them until `end`."""
        children = [{"id": counter, "kind": "counter"} for counter in COUNTERS]
        started = self.ask("/v1/hubs/demo/children", {"children": children, "timeout_ms": 50_000})
        assert not started["errors"], started
        self.caller.start()

    def keep_calling(self) -> None:
        for counter in itertools.cycle(COUNTERS):
            if self.stopping.wait(0.1):
                return
            try:
                self.add(counter, 1)
                self.sums[counter] += 1
            except (OSError, http.client.HTTPException, AssertionError) as error:
                self.failures.append(f"{counter}: {error}")

    def end(self) -> None:
        """Checks that every call succeeded, and that each counter has the sum of its calls."""
        self.stopping.set()
        self.caller.join()
        assert not self.failures, self.failures
        values = {counter: self.add(counter, 0) for counter in COUNTERS}
        assert values == self.sums and all(values.values()), f"{values} differs from {self.sums}"
        print(f"         {sum(values.values())} calls, none failed or lost", flush=True)

    def await_nodes(self, count: int, has_quorum: bool = True) -> None:
        """Waits until this many nodes are ready, and each counts exactly these."""

        def counts_them(at: str) -> bool:
            self.ask("/v1/ready", at=at)
            hub = self.ask("/v1/hubs", at=at)[0]
            if not has_quorum:
                return "quorum" not in hub and len(hub["nodes"]) == count
            quorum = hub["quorum"]
            return (len(quorum["counting"]), quorum["needed"], quorum["absent"]) == (count, count // 2 + 1, [])

        until(f"{count} nodes agree", lambda: len(ready := self.ready()) == count and all(map(counts_them, ready)))

    def await_counters(self) -> None:
        """Waits until all counters answer, whatever their values."""
        until("the counters run", lambda: [self.add(counter, 0) for counter in COUNTERS])
