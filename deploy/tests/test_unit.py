"""Checks the systemd unit with systemd's own tools, and runs its command line as processes. No systemd runs."""

import os
import secrets
import shutil
import socket

import sandbox
from client import Client
from sandbox import DEPLOY, PATIENCE, USER, Container, Host, directory, run

UNIT = DEPLOY / "systemd/process-hub@.service"
NAMES = ["n1", "n2", "n3"]


def setting(key: str, name: str) -> str:
    """A value of the unit, in the instance `name`."""
    [line] = [line for line in UNIT.read_text().replace("\\\n", "").splitlines() if line.startswith(f"{key}=")]
    return line.removeprefix(f"{key}=").replace("%i", name)


class Unit(sandbox.Case):
    def test_unit_is_valid_and_hardened(self) -> None:
        # The check needs the program at its path. The mount is private to this test.
        run("mount", "-t", "tmpfs", "none", "/usr/local/bin")
        self.addCleanup(run, "umount", "/usr/local/bin")
        os.symlink(os.environ["PROCESS_HUB"], "/usr/local/bin/process-hub")
        # An unknown key is only a warning, on standard error.
        self.assertEqual(run("sh", "-c", 'systemd-analyze verify "$0" 2>&1', UNIT), "")
        print(run("systemd-analyze", "security", "--offline=true", "--threshold=20", UNIT).splitlines()[-1])

    def test_unit_can_be_enabled(self) -> None:
        for file, place in [(UNIT, "etc/systemd/system"), (UNIT.with_name("process-hub.conf"), "etc/sysusers.d")]:
            shutil.copy(file, directory(self.dir / place, 0, 0, 0o755))
        run("systemd-sysusers", f"--root={self.dir}")
        self.assertIn(f"{setting('User', 'n1')}:", (self.dir / "etc/passwd").read_text())
        run("systemctl", f"--root={self.dir}", "enable", "process-hub@n1")
        self.assertTrue((self.dir / "etc/systemd/system/multi-user.target.wants/process-hub@n1.service").is_symlink())

    def start(self, name: str) -> Container:
        """`systemctl start`, which returns at the node's notification."""
        flags = (self.dir / setting("EnvironmentFile", name).lstrip("/")).read_text().removeprefix("FLAGS=")
        state = directory(self.dir / f"state-{name}", USER, USER, int(setting("StateDirectoryMode", name), 8))
        notify = directory(self.dir / f"notify-{name}", 0, 0, 0o755) / "socket"
        mounts = {
            "/etc/process-hub": (self.dir / "etc/process-hub", True),
            f"/var/lib/{setting('StateDirectory', name)}": (state, False),
            "/run/systemd": (notify.parent, True),
        }
        command = setting("ExecStart", name).replace("$FLAGS", flags).split()
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            notify.unlink(missing_ok=True)
            manager.bind(str(notify))
            notify.chmod(0o777)
            manager.settimeout(PATIENCE)
            env = {"NOTIFY_SOCKET": "/run/systemd/socket"}
            node = Container(self.hosts[name], command, env, mounts, self.logs / f"{name}.log")
            self.addCleanup(node.stop, 0)
            while b"READY=1" not in manager.recv(1024):
                pass
        return node

    def test_instances_survive_a_roll(self) -> None:
        self.hosts = {name: Host() for name in NAMES}
        etc, token = directory(self.dir / "etc/process-hub", USER, USER, 0o700), secrets.token_hex()
        (etc / "cookie").write_text(secrets.token_hex())
        (etc / "token").write_text(token)
        join = ",".join(f"{host.address}:7401" for host in self.hosts.values())
        for name, host in self.hosts.items():
            authority = ["--authority", str(self.dir / "authority"), "--new-authority"]
            run(os.environ["PROCESS_HUB"], "certificate", "--name", name, "--out", etc / name, *authority)
            (etc / name / "flags").write_text(
                f"FLAGS=--listen {host.address}:7401 --join {join} --partition majority:3 --admin {host.address}:7501\n"
            )
        run("chown", "-R", f"{USER}:{USER}", etc)

        nodes = {name: self.start(name) for name in NAMES}
        up = set(NAMES)
        client = Client(lambda: [self.hosts[name].address for name in NAMES if name in up], token)
        client.await_nodes(3)
        client.begin()
        for name in NAMES:
            up.remove(name)
            self.assertEqual(nodes[name].stop(int(setting("TimeoutStopSec", name))), 0)
            nodes[name] = self.start(name)
            up.add(name)
            client.await_nodes(3)
        client.end()


if __name__ == "__main__":
    sandbox.main()
