#!/usr/bin/env python3
"""Measures the orders a second of two shop programs, in turns. Each turn has a new node on a new SQLite file.

Callers place orders through the gateway, and the provider answers at once. The clock stops when the ledger has all.
With --hot, the programs are builds of `process-hub`, and all callers add to one tally: one hot durable child.
"""

import argparse
import asyncio
import json
import os
import re
import resource
import socket
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

TOKEN = "only-for-benchmarks-only-for-benchmarks"
CALLERS = 64
WARM_UP = 200
TURN_LIMIT_S = 300


async def read_message(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"(?i)content-length: *(\d+)", head)
    return head, await reader.readexactly(int(length[1]) if length else 0)


async def provider(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            await read_message(reader)
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


class Gateway:
    """One connection. Python's own HTTP client would take much of the processor time that the shop needs."""

    def __init__(self, port: int) -> None:
        self.port = port

    async def __aenter__(self) -> "Gateway":
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", self.port)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.close()

    async def post(self, path: str, body: object, key: str | None = None) -> dict[str, int]:
        text = json.dumps(body)
        header = f"idempotency-key: {key}\r\n" if key else ""
        request = (
            f"POST /v1/{path} HTTP/1.1\r\nhost: 127.0.0.1:{self.port}\r\nauthorization: Bearer {TOKEN}\r\n{header}"
            f"content-type: application/json\r\ncontent-length: {len(text)}\r\n\r\n{text}"
        )
        while True:
            self.writer.write(request.encode())
            head, reply = await read_message(self.reader)
            if head[9:12] not in (b"429", b"503", b"504"):
                break
            await asyncio.sleep(0.05)
        answer = json.loads(reply)
        if head[9:12] != b"200" or "Err" in answer:
            raise SystemExit(f"{path}: {head[9:12].decode()} {reply.decode()}")
        result: dict[str, int] = answer.get("Ok", answer)
        return result


async def sell(port: int, orders: range) -> None:
    """Places these orders of one cent each, and waits until they and all earlier ones are paid."""

    async def caller(numbers: Iterator[int]) -> None:
        async with Gateway(port) as gateway:
            for number in numbers:
                await gateway.post(f"order/o{number}/call/place", {"item": "tea", "count": 1, "card": "good"}, "once")

    async with Gateway(port) as gateway:
        await gateway.post("item/tea/call/add", {"stock": len(orders), "cents": 1}, f"from-{orders.start}")
    await asyncio.gather(*map(caller, [iter(orders)] * CALLERS))
    async with Gateway(port) as gateway:
        while (await gateway.post("ledger/main/query/show", None))["cents"] < orders.stop:
            await asyncio.sleep(0.02)


async def add(port: int, calls: range) -> None:
    """Makes these calls to one tally, and checks its sum."""

    async def caller(numbers: Iterator[int]) -> None:
        async with Gateway(port) as gateway:
            for _ in numbers:
                await gateway.post("tally/hot/call/add", 1)

    await asyncio.gather(*map(caller, [iter(calls)] * CALLERS))
    async with Gateway(port) as gateway:
        if (value := (await gateway.post("tally/hot/query/get", None))["value"]) != calls.stop:
            raise SystemExit(f"the tally is {value} after {calls.stop} calls")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def node_flags(directory: str, port: int) -> list[str]:
    """Writes the file of a gateway, and returns the flags of a `process-hub` node that serves the gateway."""
    file = Path(directory, "gateway.toml")
    file.touch(0o600)
    allow = '[{ kind = "tally", id = "hot", verbs = ["call", "query"] }]'
    token = f'[[token]]\nsecret = "{TOKEN}"\nprincipal = "bench"\nallow = {allow}'
    file.write_text(f'listen = "127.0.0.1:{port}"\n{token}\n')
    return ["node", "--name=n1", "--listen=127.0.0.1:0", "--admin=127.0.0.1:0", "--log=error", f"--gateway={file}"]


def children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


async def turn(program: str, provider_port: int, orders: int, is_hot: bool) -> tuple[float, float]:
    """Returns the orders a second, and the shop's processor time for each order in milliseconds, with its start."""
    before, total = children_seconds(), WARM_UP + orders
    work = add if is_hot else sell
    with tempfile.TemporaryDirectory() as directory:
        port = free_port()
        flags = [f"--port={port}", f"--provider=http://127.0.0.1:{provider_port}"]
        flags = node_flags(directory, port) if is_hot else flags
        flags.append(f"--store=sqlite:{directory}/shop.db")
        environment = {**os.environ, "SHOP_TOKEN": TOKEN, "RUST_LOG": "warn"}
        shop = await asyncio.create_subprocess_exec(program, *flags, env=environment, stdout=asyncio.subprocess.PIPE)
        try:
            if not shop.stdout or b"127.0.0.1:" not in await shop.stdout.readline():
                raise SystemExit(f"{program} has printed no address: give a shop, or with --hot a `process-hub`")
            await work(port, range(WARM_UP))
            began = time.monotonic()
            await work(port, range(WARM_UP, total))
            rate = orders / (time.monotonic() - began)
        finally:
            if shop.returncode is None:
                shop.kill()
            await shop.wait()
    return rate, (children_seconds() - before) * 1e3 / total


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("before", help="the path of the earlier program")
    parser.add_argument("now", help="the path of today's program, built with the same profile")
    parser.add_argument("--orders", type=int, default=5_000)
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--hot", action="store_true", help="make --orders calls to one child instead")
    args = parser.parse_args()
    what = "calls to one child" if args.hot else "orders"
    if min(args.orders, args.pairs) < 1:
        parser.error("--orders and --pairs must be at least 1")
    server = await asyncio.start_server(provider, "127.0.0.1", 0, backlog=4_096)
    port, ratios = server.sockets[0].getsockname()[1], []
    for pair in range(args.pairs):
        rates = {}
        for name in ("now", "before") if pair % 2 else ("before", "now"):
            try:
                measured = turn(getattr(args, name), port, args.orders, args.hot)
                rates[name], cost = await asyncio.wait_for(measured, TURN_LIMIT_S)
            except TimeoutError:
                raise SystemExit(f"{name}: not all orders are paid. If they have expired, lower --orders") from None
            print(f"{name + ':':7} {rates[name]:.0f} {what} a second, {cost:.2f} ms of processor time each", flush=True)
        ratios.append(rates["now"] / rates["before"])
    print(f"{what} a second, now by before: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


asyncio.run(main())
