"""Runs .ci/publish with the real cargo, on three empty crates and a mock registry on loopback."""

import hashlib
import json
import os
import shutil
import struct
import subprocess
import tempfile
import threading
import time
import unittest
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

SCRIPT = Path(__file__).parents[3] / ".ci/publish"
# Each crate with its dependency. The order of their names is not the order of publishing.
CRATES = {"base": None, "middle": "base", "apex": "middle"}
DAILY_LIMIT = (429, "too many versions of this crate in one day")


def limit(seconds: int) -> tuple[int, str]:
    return 429, f"Too many new crates. Please try again after {formatdate(time.time() + seconds, usegmt=True)} or ask"


class Registry(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.files = {"config.json": json.dumps({"dl": f"{self.url}/dl", "api": self.url}).encode()}
        self.uploads: list[str] = []
        # The answers to a crate's next uploads.
        self.refusals: dict[str, list[tuple[int, str]]] = {}


class Handler(BaseHTTPRequestHandler):
    server: Registry

    def answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        file = self.server.files.get(self.path.rsplit("/", 1)[1])
        self.answer(200 if file else 404, file or b"")

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        (length,) = struct.unpack_from("<I", body)
        crate, archive = json.loads(body[4 : 4 + length]), body[8 + length :]
        name = crate["name"]
        if refusals := self.server.refusals.get(name):
            status, detail = refusals.pop(0)
            return self.answer(status, json.dumps({"errors": [{"detail": detail}]}).encode())
        crate["deps"] = [{**it, "req": it["version_req"]} for it in crate["deps"]]
        self.server.files[name] = json.dumps({**crate, "cksum": hashlib.sha256(archive).hexdigest()}).encode()
        self.server.uploads.append(name)
        return self.answer(200, b"{}")

    def log_message(self, *_: object) -> None:
        pass


class Publishing(unittest.TestCase):
    def setUp(self) -> None:
        self.registry = self.enterContext(Registry())
        threading.Thread(target=self.registry.serve_forever, args=[0.01]).start()
        self.addCleanup(self.registry.shutdown)
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        files = {
            "config.toml": f'[registries.mock]\nindex = "sparse+{self.registry.url}/"\ntoken = "mock"\n',
            "bin/sleep": f'#!/bin/sh\necho "$1" >>"{self.home}/waits"\n',
            "waits": "",
            "source/.gitignore": "target\n",
            "source/Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["crates/*"]\n\n'
            '[workspace.package]\nversion = "1.2.3"\nedition = "2024"\n',
        }
        for name, needs in {**CRATES, "private": None}.items():
            # Cargo refuses to publish these crates to any other registry.
            registries = ["mock"] if name in CRATES else []
            files[f"source/crates/{name}/src/lib.rs"] = ""
            files[f"source/crates/{name}/Cargo.toml"] = (
                f'[package]\nname = "{name}"\nversion.workspace = true\nedition.workspace = true\n'
                f"publish = {registries}\n[dependencies]\n"
            ) + (f'{needs} = {{ path = "../{needs}", version = "1", registry = "mock" }}' if needs else "")
        for path, text in files.items():
            (self.home / path).parent.mkdir(parents=True, exist_ok=True)
            (self.home / path).write_text(text)
        (self.home / "bin/sleep").chmod(0o755)
        (self.home / "source/.ci").mkdir()
        shutil.copy(SCRIPT, self.home / "source/.ci")
        commit = "git -c user.name=test -c user.email= commit -qm test"
        status, output = self.shell(f"cargo generate-lockfile && git init && git add . && {commit} && git tag v1.2.3")
        self.assertEqual(status, 0, output)

    def shell(self, command: str) -> tuple[int, str]:
        """Runs a command without the user's settings and tokens for cargo and git."""
        env = {name: value for name, value in os.environ.items() if not name.startswith(("CARGO_", "GIT_"))}
        env |= {"CARGO_HOME": str(self.home), "PATH": f"{self.home}/bin:{env['PATH']}", "no_proxy": "127.0.0.1"}
        env |= {"GIT_CONFIG_GLOBAL": os.devnull}
        done = subprocess.run(
            command, shell=True, cwd=self.home / "source", env=env, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    def publish(self, status: int, uploads: list[str], options: str = "") -> str:
        found, output = self.shell(f".ci/publish --registry mock {options}")
        self.assertEqual((found, self.registry.uploads), (status, uploads), output)
        return output

    def waits(self) -> list[int]:
        return [int(line) for line in (self.home / "waits").read_text().split()]

    def test_a_rate_limit_is_waited_out(self) -> None:
        self.registry.refusals = {"middle": [limit(5_000), limit(-5_000)], "apex": [DAILY_LIMIT]}
        output = self.publish(0, list(CRATES))
        named, past, unnamed = self.waits()
        self.assertTrue(600 < named <= 5_010, named)
        self.assertEqual((past, unnamed, output.count("Verifying apex")), (20, 600, 1))

    def test_another_error_ends_the_run_and_the_next_run_resumes(self) -> None:
        self.registry.refusals = {"apex": [(403, "the token has expired")]}
        self.assertIn("not published: apex.", self.publish(1, ["base", "middle"], "--no-verify"))
        self.publish(0, list(CRATES), "--no-verify")
        self.assertIn("the registry has every crate of v1.2.3", self.publish(0, list(CRATES)))
        self.assertEqual(self.waits(), [])

    def test_a_lasting_limit_ends_the_run(self) -> None:
        self.registry.refusals = {"base": [DAILY_LIMIT] * 99}
        self.assertIn("not published: apex base middle.", self.publish(1, [], "--no-verify"))
        self.assertEqual(self.waits(), [600] * 6)

    def test_only_the_tagged_commit_is_published(self) -> None:
        (self.home / "source/crates/apex/src/lib.rs").write_text("// changed")
        self.assertIn("not yet committed", self.publish(1, []))
        self.shell("git checkout . && git tag --delete v1.2.3")
        self.assertIn("HEAD lacks the tag v1.2.3", self.publish(1, []))


if __name__ == "__main__":
    unittest.main(verbosity=2)
