"""Runs command lines as the image would: each with its own address, a read-only root and an unprivileged user.

No image is built. A container here is the host's /usr with the program in $PROCESS_HUB.
"""

import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

DEPLOY = Path(__file__).resolve().parent.parent
CHART = DEPLOY / "helm/process-hub"
PATIENCE = 240
T = TypeVar("T")


def run(*command: str | Path, stdin: str = "") -> str:
    """The output of a command. If the command fails, the error has its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE)
    if done.returncode:
        raise RuntimeError(f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, look: Callable[[], T | None]) -> T:
    """Waits for a true result. A connection error means that the server is not up yet."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if found := look():
                return found
        time.sleep(0.3)
    raise AssertionError(f"waited in vain until {what}")


def instruction(name: str) -> str:
    """The argument of the Dockerfile's last instruction of this name."""
    lines = (DEPLOY / "Dockerfile").read_text().splitlines()
    return [line.removeprefix(f"{name} ") for line in lines if line.startswith(f"{name} ")][-1]


ENTRYPOINT: list[str] = json.loads(instruction("ENTRYPOINT"))
USER = int(instruction("USER").split(":")[0])


def directory(path: Path, owner: int, group: int, mode: int) -> Path:
    """Creates a directory, unless it exists."""
    if not path.exists():
        path.mkdir(parents=True)
        os.chown(path, owner, group)
        path.chmod(mode)
    return path


class Host:
    """A network namespace on the test's bridge."""

    numbers = itertools.count(2)

    def __init__(self) -> None:
        number = next(self.numbers)
        self.namespace, self.address = f"host{number}", f"10.77.0.{number}"
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", self.namespace, "type", "veth", "peer", "name", "eth0", "netns", self.namespace)
        run("ip", "link", "set", self.namespace, "master", "hosts", "up")
        self.ip("address", "add", f"{self.address}/24", "dev", "eth0")
        self.ip("link", "set", "eth0", "up")
        self.ip("link", "set", "lo", "up")

    def ip(self, *arguments: str) -> None:
        run("ip", "-n", self.namespace, *arguments)

    def remove(self) -> None:
        run("ip", "link", "delete", self.namespace)
        run("ip", "netns", "delete", self.namespace)


def publish(names: Sequence[tuple[str, str]]) -> None:
    """Replaces the addresses and names in the /etc/hosts of all containers."""
    new = Path("/run/names/new")
    new.write_text("".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *names]))
    new.replace("/run/names/hosts")


class Container:
    """A running command. `mounts` maps paths inside to a directory and whether it is read-only."""

    def __init__(
        self,
        host: Host,
        command: Sequence[str],
        env: Mapping[str, str],
        mounts: Mapping[str, tuple[Path, bool]],
        log: Path,
        user: int = USER,
    ) -> None:
        box = ["bwrap", "--unshare-pid", "--as-pid-1", "--proc", "/proc", "--dev", "/dev", "--clearenv"]
        for path in filter(os.path.exists, ["/usr", "/bin", "/lib", "/lib64", "/run/names"]):
            box += ["--dir", path, "--ro-bind", path, path]
        box += ["--tmpfs", "/usr/local", "--dir", "/usr/local/bin", "--dir", "/etc"]
        box += ["--ro-bind", os.environ["PROCESS_HUB"], "/usr/local/bin/process-hub"]
        box += ["--ro-bind", shutil.which("tini") or "tini", "/usr/local/bin/tini"]
        for file in ["hosts", "host.conf", "nsswitch.conf"]:
            box += ["--symlink", f"/run/names/{file}", f"/etc/{file}"]
        for path, (source, read_only) in sorted(mounts.items()):
            box += ["--dir", path, "--ro-bind" if read_only else "--bind", str(source), path]
        for name, value in {"PATH": "/usr/local/bin:/usr/bin:/bin", **env}.items():
            box += ["--setenv", name, value]
        read, write = os.pipe()
        box += ["--remount-ro", "/", "--chdir", "/", "--info-fd", str(write)]
        box += ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", "--bounding-set=-all", "--"]
        with log.open("a") as output:
            self.process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{host.namespace}", *box, *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[write],
            )
        os.close(write)
        with os.fdopen(read) as info:
            self.first: int = json.load(info)["child-pid"]

    def signal(self, number: signal.Signals) -> None:
        """Signals the container's first process, as a container runtime does."""
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.first, number)

    def stop(self, grace: float) -> int:
        """Sends SIGTERM, and SIGKILL after `grace` seconds. Returns the exit status."""
        self.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(grace)
        self.signal(signal.SIGKILL)
        return self.process.wait()


class Case(unittest.TestCase):
    """A test with a directory for volumes. Its logs are kept in $DEPLOY_LOGS."""

    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.logs = Path(os.environ["DEPLOY_LOGS"]) / self._testMethodName
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)

    @contextlib.contextmanager
    def stage(self, what: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        print(f"{time.monotonic() - began:5.0f} s  {what}", flush=True)


def main() -> None:
    """Runs the calling file's tests in new namespaces. They reach no other network, and leave no process behind."""
    if os.getppid() != 1 or "DEPLOY_ISOLATED" not in os.environ:
        os.environ["DEPLOY_ISOLATED"] = "1"
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child"]
        os.execvp("unshare", [*unshare, "tini", "--", sys.executable, *sys.argv])
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "none", "/run")
    run("ip", "link", "set", "lo", "up")
    # A bridge without an address of its own takes that of a port, and changes it when the port goes.
    run("ip", "link", "add", "hosts", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", "10.77.0.1/24", "dev", "hosts")
    Path("/run/names").mkdir()
    Path("/run/names/host.conf").write_text("multi on\n")
    Path("/run/names/nsswitch.conf").write_text("hosts: files\n")
    publish([])
    unittest.main(verbosity=2)
