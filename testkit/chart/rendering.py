"""Renders the Helm chart with given values, and looks up objects in the output."""

import json
import subprocess
from itertools import product
from pathlib import Path
from typing import Any, Final

import yaml

CHART: Final = Path(__file__).parents[2] / "charts" / "berth"
Json = dict[str, Any]


class RefusedError(Exception):
    """helm failed. The message is its stderr."""


class Rendered:
    """The objects of one rendering."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.objects: list[Json] = [each for each in yaml.load_all(text, yaml.CSafeLoader) if each]

    def __getitem__(self, kind: str) -> Json:
        """Return the one object of a kind."""
        (found,) = self.all(kind)
        return found

    def all(self, kind: str) -> list[Json]:
        return [each for each in self.objects if each["kind"] == kind]

    def named(self, kind: str, name: str) -> Json:
        (found,) = (each for each in self.all(kind) if each["metadata"]["name"] == name)
        return found

    def rights(self, kind: str, name: str) -> set[tuple[str, str, str]]:
        """Return what a role grants, as (group, resource, verb)."""
        rules = self.named(kind, name)["rules"]
        return {right for rule in rules for right in product(rule["apiGroups"], rule["resources"], rule["verbs"])}

    @property
    def kinds(self) -> set[str]:
        return {each["kind"] for each in self.objects}

    @property
    def container(self) -> Json:
        """The server's container."""
        found: Json = self.all("Deployment")[0]["spec"]["template"]["spec"]["containers"][0]
        return found

    @property
    def config(self) -> str:
        """The configuration file of the server."""
        text: str = self.named("ConfigMap", "berth")["data"]["berth.yaml"]
        return text


class Chart:
    def __init__(self, helm: Path) -> None:
        self._helm = helm

    def render(self, values=None, namespace="placing", *, operator=True, apis=(), flags=(), folder=CHART) -> Rendered:
        """Render the release `berth` for a cluster that serves `apis`, and the Prometheus Operator's API if `operator`.

        Raises RefusedError.
        """
        command = ["template", "berth", str(folder), "--namespace", namespace, "--values", "-", *flags]
        command += [f"--api-versions={api}" for api in (*apis, *(["monitoring.coreos.com/v1"] if operator else []))]
        return Rendered(self.run(command, json.dumps(values or {})))

    def install(self, kubeconfig: Path, namespace: str, values=None, flags=(), folder=CHART) -> Rendered:
        """Install or upgrade the release `berth`, and return its objects and hooks. Raises RefusedError."""
        where = ["berth", "--namespace", namespace, "--kubeconfig", str(kubeconfig)]
        command = ["upgrade", "--install", *where, str(folder), "--create-namespace", "--values", "-", *flags]
        self.run(command, json.dumps(values or {}))
        return Rendered("\n".join(self.run(["get", part, *where]) for part in ("manifest", "hooks")))

    def run(self, command: list[str], given: str = "") -> str:
        """Run helm. Raises RefusedError."""
        whole = [str(self._helm), *command]
        done = subprocess.run(whole, input=given, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RefusedError(done.stderr)
        return done.stdout
