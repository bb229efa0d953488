"""Checks the chart and the compose file without starting anything."""

import json
import re
import tomllib
import unittest
from typing import Any

from sandbox import CHART, DEPLOY, USER, instruction, run

# The default of --leave-delay, in seconds.
DEFAULT_DELAY = 2

# Values that together take every branch of the templates.
VARIANTS: list[dict[str, Any]] = [
    {},
    {"replicas": 1, "quorum": {"minReplicas": 1}, "podDisruptionBudget": {"enabled": False}},
    {"quorum": {"enabled": False}, "persistence": {"enabled": False}, "tls": {"source": "none"}},
    {"tls": {"source": "certManager", "certManager": {"issuerRef": {"name": "ca", "kind": "ClusterIssuer"}}}},
    {
        "tls": {"source": "volume", "volume": {"secret": {"secretName": "tls"}}},
        "existingSecret": "1234",
        "store": {"existingSecret": "store"},
        "admin": {"address": "[::]", "hosts": ["hub.example"]},
        "gateway": {
            "enabled": True,
            "existingSecret": "5678",
            "service": {"type": "LoadBalancer", "annotations": {"a": "1"}},
        },
    },
    {
        "image": {"repository": "registry.example/orders", "tag": "1.0"},
        "imagePullSecrets": [{"name": "registry"}],
        "tls": {"generated": {"image": "registry.example/process-hub:0.1.0"}},
        "command": ["/orders"],
        "args": ["--name", "$(POD_NAME)"],
        "extraArgs": ["--fast"],
        "gateway": {"enabled": True},
        "cluster": "2024",
        "children": '[[child]]\nid = "a: {b}"\nkind = "counter"\n',
        "persistence": {"storageClass": "fast", "size": "10Gi"},
        "store": {"url": "s3://bucket/prefix"},
        "serviceAccountName": "orders",
        "priorityClassName": "high",
        "podAnnotations": {"a": "1"},
        "podLabels": {"b": "2"},
        "env": [{"name": "MODE", "value": "live"}],
        "envFrom": [{"secretRef": {"name": "aws"}}],
        "extraVolumes": [{"name": "cache", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "cache", "mountPath": "/cache"}],
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"operator": "Exists"}],
        "topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
        ],
        "affinity": {"podAffinity": {}},
    },
]


def render(values: dict[str, Any], *flags: str, release: str = "test") -> str:
    return run("helm", "template", release, CHART, "--values=-", *flags, stdin=json.dumps(values))


def compose() -> Any:
    """The compose file, as Compose has validated and expanded it."""
    return json.loads(
        run("docker-compose", "--file", DEPLOY / "compose.yaml", "--profile=*", "config", "--format=json")
    )


def seconds_of(setting: str, text: str) -> int:
    """The number of a setting that the text has once."""
    [seconds] = re.findall(rf"{setting}[:= ]+(\d+)", text)
    return int(seconds)


class Files(unittest.TestCase):
    def test_chart_passes_lint(self) -> None:
        for values in VARIANTS:
            run("helm", "lint", "--strict", CHART, "--values=-", stdin=json.dumps(values))

    def test_the_chart_can_be_an_optional_dependency(self) -> None:
        # Helm passes the key of a parent's `condition: process-hub.enabled` on to this chart.
        self.assertIn("kind: StatefulSet", render({"enabled": True, "global": {}}))

    def test_bad_values_are_refused(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({"replica": 5}, "replica"),
            ({"replicas": "many"}, "replicas"),
            ({"cluster": "my cluster"}, "cluster"),
            ({"tls": {"source": "acme"}}, "certManager"),
            ({"replicas": 2}, "lower quorum.minReplicas"),
            ({"replicas": 6}, "set quorum.minReplicas to at least 4"),
            ({"tls": {"source": "certManager"}}, "name the issuer"),
            ({"tls": {"source": "volume"}}, "tls.volume"),
            ({"store": {"url": "s3://a", "existingSecret": "b"}}, "give one"),
            ({"store": {"url": "sqlite:/tmp/store"}}, "cannot share an SQLite file"),
            ({"gateway": {"enabled": True}}, "gateway.existingSecret"),
        ]
        for values, words in cases:
            with self.subTest(values), self.assertRaisesRegex(RuntimeError, words):
                render(values)
        with self.assertRaisesRegex(RuntimeError, "could each found a cluster"):
            render({"replicas": 6, "persistence": {"enabled": False}}, "--is-upgrade")

    def test_annotation_tests_no_guess_of_the_store_password(self) -> None:
        def annotation(password: str, **values: Any) -> str:
            rendered = render({"store": {"url": f"postgres://hub:{password}@db/hub"}, **values})
            [found] = re.findall(r"process-hub/files: (.*)", rendered)
            return str(found)

        # Each rendering has a new cookie.
        self.assertNotEqual(annotation("one"), annotation("one"))
        self.assertEqual(annotation("one", existingSecret="own"), annotation("two", existingSecret="own"))

    def test_gateway_has_a_port_and_a_service_once_enabled(self) -> None:
        rendered = render({"gateway": {"enabled": True, "existingSecret": "tokens"}})
        for part in ["name: test-process-hub-gateway", "containerPort: 7601", "--gateway=", 'secretName: "tokens"']:
            self.assertIn(part, rendered)
        self.assertNotIn("gateway", render({"gateway": None}) + render({"gateway": {"existingSecret": "tokens"}}))

    def test_a_new_pod_stays_ready_for_a_while_before_the_next_is_replaced(self) -> None:
        # An upgrade that reuses the values of an older chart has no such key.
        cases: list[tuple[dict[str, Any], int]] = [
            ({}, 15),
            ({"minReadySeconds": None}, 15),
            ({"minReadySeconds": 0}, 0),
        ]
        for values, seconds in cases:
            rendered = render(values, "--show-only=templates/statefulset.yaml")
            self.assertIn(f"\n  minReadySeconds: {seconds}\n", rendered)

    def test_the_probe_waits_where_kubernetes_ignores_min_ready_seconds(self) -> None:
        for version in ["1.27.0", "v1.33.4-gke.1"]:
            self.assertIn(" successThreshold: 16\n", render({}, f"--kube-version={version}"))
            self.assertIn(" successThreshold: 1\n", render({"minReadySeconds": 0}, f"--kube-version={version}"))
        for version in ["1.34.0", "v1.34.3-eks-1"]:
            self.assertNotIn("successThreshold", render({}, f"--kube-version={version}"))

    def test_a_value_decides_the_wait_of_the_probe_where_helm_cannot_see_the_cluster(self) -> None:
        self.assertIn(" successThreshold: 16\n", render({"probeWaits": True}, "--kube-version=1.35.0"))
        self.assertNotIn("successThreshold", render({"probeWaits": False}, "--kube-version=1.30.0"))

    def test_a_variable_of_your_own_replaces_a_time_of_the_chart(self) -> None:
        rendered = render({"env": [{"name": "PROCESS_HUB_LEAVE_TIMEOUT", "value": "9s"}]})
        self.assertEqual(rendered.count("name: PROCESS_HUB_LEAVE_TIMEOUT"), 1)
        self.assertIn("value: 9s", rendered)

    def test_the_chart_passes_its_times_to_a_program_of_your_own(self) -> None:
        rendered = render({"args": ["--fast"], "leaveDelay": 7, "leaveTimeout": 300})
        self.assertIn('{ name: PROCESS_HUB_LEAVE_DELAY, value: "7s" }', rendered)
        self.assertIn('{ name: PROCESS_HUB_LEAVE_TIMEOUT, value: "300s" }', rendered)

    def test_the_unit_and_the_compose_file_pass_times_that_fit_their_grace(self) -> None:
        for file, grace in [("compose.yaml", "stop_grace_period"), ("systemd/process-hub@.service", "TimeoutStopSec")]:
            text = (DEPLOY / file).read_text()
            timeout = seconds_of("PROCESS_HUB_LEAVE_TIMEOUT", text)
            self.assertEqual(timeout, seconds_of("--leave-timeout", text))
            self.assertLess(seconds_of("PROCESS_HUB_LEAVE_DELAY", text) + timeout, seconds_of(grace, text))

    def test_docker_run_outwaits_the_leave(self) -> None:
        for file in [DEPLOY / "Dockerfile", DEPLOY.parent / "docs/operate/program.md"]:
            [command] = re.findall("docker run .*", file.read_text())
            self.assertLess(
                DEFAULT_DELAY + seconds_of("--leave-timeout", command), seconds_of("--stop-timeout", command)
            )

    def test_versions_are_those_of_the_workspace(self) -> None:
        package = tomllib.loads((DEPLOY.parent / "Cargo.toml").read_text())["workspace"]["package"]
        image = f"process-hub:{package['version']}"
        self.assertIn(f'image: "{image}"', render({}))
        self.assertEqual({service["image"] for service in compose()["services"].values()}, {image})
        self.assertIn(f"FROM rust:{package['rust-version']}-", (DEPLOY / "Dockerfile").read_text())

    def test_image_and_chart_have_one_unprivileged_user(self) -> None:
        self.assertNotEqual(USER, 0)
        self.assertEqual(instruction("USER"), f"{USER}:{USER}")
        self.assertIn(f"runAsUser: {USER}\n", render({}))


if __name__ == "__main__":
    unittest.main(verbosity=2)
