"""Berth and the real kubectl read the same kubeconfig files, and the API server must see the same user."""

import asyncio
import base64
import json
import os
import subprocess
from dataclasses import dataclass, field

import pytest
import yaml

from berth_server.api.ports import KubeError
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cluster.api import Api
from testkit.cluster.kubeconfigs import SELF_REVIEWS

pytestmark = pytest.mark.cluster

V1 = "client.authentication.k8s.io/v1"
REFUSED = None
PLUGIN = """#!/bin/sh
printf '%s\\n' "$KUBERNETES_EXEC_INFO" "$GREETING" "$@" > "$HOME/plugin-input"
printf '{"apiVersion": "%s", "kind": "ExecCredential", "status": {"token": "<reader>"%s}}' "${VERSION:-<v1>}" "$MORE"
"""
CA = {"certificate-authority-data": "<ca-data>"}
OIDC = {"name": "oidc", "config": {"idp-issuer-url": "<server>", "client-id": "k"}}
CERTIFICATE = {"client-certificate": "jane.crt", "client-key": "jane.key"}


def config(user=None, *, name="a", current="a", cluster=CA):
    """Return a file that defines a cluster, a user and a context of one name."""
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": current,
        "clusters": [{"name": name, "cluster": {"server": "<server>", "tls-server-name": "<name>", **cluster}}],
        "users": [{"name": name, "user": token("admin") if user is None else user}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
    }


def without(file, *keys):
    return {key: value for key, value in file.items() if key not in keys}


def token(user):
    return {"token": f"<{user}>"}


def plugin(command="./bin/plugin", **more):
    return {"exec": {"apiVersion": V1, "command": command, "interactiveMode": "Never", **more}}


@dataclass
class Case:
    """`files` are listed in KUBECONFIG in this order, in the folders dev and prod. Only `assets` has other files."""

    files: list
    user: str | None
    context: str = ""
    assets: str = "dev"
    more: dict = field(default_factory=dict)


PROD = config(token("nobody"), name="b", current="b")
EXTENSIONS = [
    {"name": "other", "extension": {"a": 1}},
    {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "x", "list": [1, {"b": None}]}},
]
CASES = {
    "the first current-context wins": Case([config(), PROD], "admin"),
    "the same in reverse": Case([PROD, config()], "nobody"),
    "an empty current-context is unset": Case([config(current=""), PROD], "nobody"),
    "an absent current-context is unset": Case([without(config(), "current-context"), PROD], "nobody"),
    "the current context is in a later file": Case([{"current-context": "b"}, PROD], "nobody"),
    "--context overrides it": Case([config(), PROD], "nobody", context="b"),
    "--context does not exist": Case([config(), PROD], REFUSED, context="c"),
    "the first user wins": Case([config(), config(token("nobody"))], "admin"),
    "the first cluster wins": Case([config(), config(cluster=CA | {"tls-server-name": "wrong"})], "admin"),
    "the first context wins": Case([config(), PROD | {"contexts": [PROD["contexts"][0] | {"name": "a"}]}], "admin"),
    "users are not merged by field": Case([config(), config({"as": "jane"})], "admin"),
    "clusters are not merged by field": Case([config(cluster={}), config()], REFUSED),
    "a missing file is skipped": Case([None, PROD], "nobody"),
    "an empty file is skipped": Case(["", PROD], "nobody"),
    "null lists": Case([{"clusters": None, "users": None, "contexts": None}, PROD], "nobody"),
    "a later file is not YAML": Case([config(), "a: ["], REFUSED),
    "a field has the wrong type": Case([config(token("admin") | {"as": "x", "as-groups": "g"})], REFUSED),
    "unknown fields": Case([config(token("admin") | {"color": "red"}) | {"preferences": {}}], "admin"),
    "a trailing slash": Case([config(cluster=CA | {"server": "<server>/"})], "admin"),
    "insecure-skip-tls-verify": Case([config(cluster={"insecure-skip-tls-verify": True})], "admin"),
    "relative certificates": Case([config(CERTIFICATE, cluster={"certificate-authority": "ca.crt"})], "jane"),
    "paths are relative to the user's file": Case(
        [without(config(), "users"), config(CERTIFICATE)], "jane", assets="prod"
    ),
    "paths are relative to the cluster's file": Case(
        [without(config(), "clusters"), config(cluster={"certificate-authority": "ca.crt"})], "admin", assets="prod"
    ),
    "tokenFile": Case([config({"tokenFile": "token"})], "revoked"),
    "tokenFile wins over token": Case([config(token("admin") | {"tokenFile": "token"})], "revoked"),
    "token stands in for a missing tokenFile": Case([config(token("admin") | {"tokenFile": "none"})], "admin"),
    "as": Case([config(token("admin") | {"as": "joe"})], "joe"),
    "as-groups": Case(
        [config(token("admin") | {"as": "joe", "as-groups": ["a", "b,c"]})],
        "joe",
        more={"groups": ["a", "b,c", "system:authenticated"]},
    ),
    "as-uid": Case([config(token("admin") | {"as": "joe", "as-uid": "7"})], "joe", more={"uid": "7"}),
    "as-user-extra": Case(
        [config(token("admin") | {"as": "joe", "as-user-extra": {"example.com/a%b": ["x", "z"]}})],
        "joe",
        more={"extra": {"example.com/a%b": ["x", "z"]}},
    ),
    "as with a certificate": Case([config(CERTIFICATE | {"as": "joe"})], "joe"),
    "as with a plugin": Case([config(plugin() | {"as": "joe"})], "joe"),
    "as without the right to": Case([config(token("nobody") | {"as": "joe"})], REFUSED),
    "as-groups without as": Case([config(token("admin") | {"as-groups": ["a"]})], REFUSED),
    "as-uid without as": Case([config(token("admin") | {"as-uid": "7"})], REFUSED),
    "exec relative to its file": Case([config(plugin())], "reader"),
    "exec without a leading dot": Case([config(plugin("bin/plugin"))], "reader"),
    "exec in a parent folder": Case([config(plugin("../prod/bin/plugin"))], "reader", assets="prod"),
    "exec relative to a later file": Case([without(config(), "users"), config(plugin())], "reader", assets="prod"),
    "exec on the PATH": Case([config(plugin("plugin"))], "reader"),
    "a bare exec name is not relative": Case([config(plugin("beside"))], REFUSED),
    "exec args and env": Case(
        [config(plugin(args=["./a", "b c"], env=[{"name": "GREETING", "value": "hi"}]))], "reader"
    ),
    "exec with null args and env": Case([config(plugin(args=None, env=None))], "reader"),
    "exec v1beta1": Case(
        [
            config(
                plugin(apiVersion=f"{V1}beta1", interactiveMode=None, env=[{"name": "VERSION", "value": f"{V1}beta1"}])
            )
        ],
        "reader",
    ),
    "exec answers in another version": Case([config(plugin(apiVersion=f"{V1}beta1"))], REFUSED),
    "exec with an expiry of the year 1": Case(
        [config(plugin(env=[{"name": "MORE", "value": ', "expirationTimestamp": "0001-01-01T00:00:00Z"'}]))], "reader"
    ),
    "a token wins over oidc": Case([config(token("admin") | {"auth-provider": OIDC})], "admin"),
    "azure": Case([config({"auth-provider": {"name": "azure", "config": {"access-token": "<admin>"}}})], REFUSED),
    "no scheme means plain HTTP": Case([config(cluster=CA | {"server": "<address>"})], REFUSED),
    "exec needs a terminal": Case([config(plugin(interactiveMode="Always"))], REFUSED),
    "a token wins over exec": Case([config(plugin() | token("admin"))], "admin"),
    "a certificate wins over exec": Case([config(plugin() | CERTIFICATE)], "jane"),
    "provideClusterInfo": Case([config(plugin(provideClusterInfo=True))], "reader"),
    "provideClusterInfo with extensions and a CA file": Case(
        [
            config(
                plugin(provideClusterInfo=True), cluster={"certificate-authority": "ca.crt", "extensions": EXTENSIONS}
            )
        ],
        "reader",
    ),
    "provideClusterInfo with flags": Case(
        [
            config(
                plugin(provideClusterInfo=True), cluster={"insecure-skip-tls-verify": True, "disable-compression": True}
            )
        ],
        "reader",
    ),
}


def write_files(case, secured, home):
    """Write the case's files below `home`, and return the environment that names them."""
    authority = secured.servers.cert_pem.bytes()
    values = secured.cluster.tokens | {"server": secured.cluster.url, "name": secured.entry["tls-server-name"]}
    values |= {"ca-data": base64.b64encode(authority).decode(), "v1": V1, "address": f"127.0.0.1:{secured.port}"}

    def write(path, text):
        for name, value in values.items():
            text = text.replace(f"<{name}>", value)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o700)

    certificate, key = secured.issue("jane")
    assets = {"ca.crt": authority.decode(), "jane.crt": certificate.decode(), "jane.key": key.decode()}
    for name, text in (assets | {"token": "<revoked>\n", "bin/plugin": PLUGIN, "beside": PLUGIN}).items():
        write(home / case.assets / name, text)
    paths = [f"{folder}/config" for folder in ("dev", "prod")][: len(case.files)]
    for path, file in zip(paths, case.files, strict=True):
        if file is not None:
            write(home / path, file if isinstance(file, str) else yaml.safe_dump(file))
    search = os.pathsep.join([str(home / case.assets / "bin"), os.defpath])
    return {"KUBECONFIG": os.pathsep.join(paths), "HOME": str(home), "PATH": search}


def take_plugin_input(home):
    """Return and delete what the plugin was given; None if it did not run."""
    file = home / "plugin-input"
    if not file.exists():
        return None
    info, *rest = filter(None, file.read_text().splitlines())
    file.unlink()
    return json.loads(info), rest


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
async def test_berth_is_the_same_user_as_kubectl(secured, tools, case, tmp_path, monkeypatch):
    """Name, UID, groups and extras agree, or both fail. An exec plugin gets the same input from both."""
    environment = write_files(case, secured, tmp_path)
    monkeypatch.chdir(tmp_path)
    kubectl = await asyncio.to_thread(
        subprocess.run,
        [tools.kubectl, f"--context={case.context}", "create", "--raw", SELF_REVIEWS, "-f", "-"],
        input=b'{"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}',
        # If it found no configuration, kubectl would otherwise call localhost:8080.
        env=environment | {"KUBERNETES_MASTER": secured.cluster.url},
        capture_output=True,
        check=False,
    )
    theirs = REFUSED if kubectl.returncode else json.loads(kubectl.stdout)["status"]["userInfo"]
    their_input = take_plugin_input(tmp_path)
    assert (theirs and theirs["username"]) == case.user, kubectl.stderr.decode()

    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    try:
        async with Connection(Source(context=case.context), "berth-tests") as connection:
            ours = (await Api(connection).send("POST", SELF_REVIEWS, {}))["status"]["userInfo"]
    except (CredentialsError, KubeError):
        ours = REFUSED
    assert ours == theirs
    assert take_plugin_input(tmp_path) == their_input
    assert {key: ours[key] for key in case.more} == case.more
