"""Runs etcd and kube-apiserver for a test on free loopback ports, and kills, restarts and tears them down.

Starting a process never blocks. Waiting for readiness is a separate call, so a test whose event loop serves Berth can
wait in a thread. No controllers run unless the test starts them with `controllers.controlling`.
"""

import base64
import json
import secrets
import shutil
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any, Final

import trustme
import yaml

from testkit.cluster.binaries import Binaries
from testkit.programs.ports import free_port

READY_SECONDS: Final = 60.0
CRDS: Final = Path(__file__).parent / "crds"
USERS: Final = {"admin": "system:masters", "nobody": "tests", "revoked": "tests", "reader": "system:masters"}
"""User -> group. `admin` and `reader` may do everything; the others have no right unless a test gives them one."""
_ALONE: Final = (
    # The reconciler would reject 127.0.0.1 as the endpoint of the Service `kubernetes`.
    "--endpoint-reconciler-type=none",
    "--disable-admission-plugins=ServiceAccount",
    # No kube-proxy runs, so a webhook is called at an endpoint of its Service.
    "--enable-aggregator-routing",
)
# Sets PR_SET_PDEATHSIG to SIGKILL, so that the program dies with a test process that is killed before its teardown.
_LAUNCHER: Final = "import ctypes, os, sys; ctypes.CDLL(None).prctl(1, 9); os.execv(sys.argv[1], sys.argv[1:])"


class Process:
    """A child process. Its output goes to a log file, whose tail is included in errors."""

    def __init__(self, command: list[str], log: Path, env: Mapping[str, str] | None = None) -> None:
        self._command = command
        self._env = env
        self.log = log
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process without waiting. It dies with the thread that started it, so that thread must last."""
        assert self._process is None
        with self.log.open("ab") as output:
            self._process = subprocess.Popen(
                [sys.executable, "-Sc", _LAUNCHER, *self._command], stdout=output, stderr=output, env=self._env
            )

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def kill(self) -> None:
        """Kill the process with SIGKILL, like a crash."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def wait(self, seconds: float) -> int | None:
        """Return the exit code, or None if the process still runs after `seconds`."""
        assert self._process is not None
        try:
            return self._process.wait(seconds)
        except subprocess.TimeoutExpired:
            return None

    def wait_until(self, ready: Callable[[], bool], seconds: float = READY_SECONDS) -> None:
        """Wait until `ready()`. Raises RuntimeError with the log's tail if the process exits or time runs out."""
        deadline = time.monotonic() + seconds
        while not ready():
            ended = self._process is None or self._process.poll() is not None
            if ended or time.monotonic() > deadline:
                tail = self.log.read_text(errors="replace")[-2000:]
                raise RuntimeError(f"{Path(self._command[0]).name} {'ended' if ended else 'is not ready'}: {tail}")
            time.sleep(0.05)


class Cluster:
    """An API server and its etcd, with their data in `folder`. `url` stays the same across restarts.

    `alone` means that no other component runs, so ServiceAccount admission and the endpoint reconciler are off.
    """

    def __init__(self, binaries: Binaries, folder: Path, *, flags: tuple[str, ...] = (), alone: bool = True) -> None:
        self.folder = folder
        self._alone = alone
        self._data, self._saved = folder / "etcd", folder / "etcd-saved"
        self.tokens = {user: secrets.token_hex(16) for user in USERS}
        self.etcd_url = f"http://127.0.0.1:{free_port()}"
        self._port = free_port()
        self.url = f"https://127.0.0.1:{self._port}"
        self.etcd = Process(self._etcd_command(binaries), folder / "etcd.log")
        self._apiserver_base = self._apiserver_command(binaries)
        self.apiserver = self._apiserver(flags)
        (folder / "tokens.csv").write_text(
            "".join(f'{token},{user},{user},"{USERS[user]}"\n' for user, token in self.tokens.items())
        )
        (folder / "sa.key").write_text(_signing_key())
        if alone:
            _issue(self.certificate)

    def start(self) -> None:
        """Start both and wait until they serve."""
        self.start_etcd()
        self.apiserver.start()
        self.wait_ready()

    def start_etcd(self) -> None:
        """Start only etcd, and wait until it serves."""
        self.etcd.start()
        self.etcd.wait_until(self._etcd_ready)

    def wait_ready(self, seconds: float = READY_SECONDS) -> None:
        self.apiserver.wait_until(self._ready, seconds)

    def restart(self, flags: tuple[str, ...], binaries: Binaries | None = None) -> None:
        """Kill the API server and restart it on the same data, with new `flags` and optionally another release.

        Waits until it is ready.
        """
        self.apiserver.kill()
        if binaries is not None:
            self._apiserver_base = self._apiserver_command(binaries)
        self.apiserver = self._apiserver(flags)
        self.apiserver.start()
        self.wait_ready()

    def save(self) -> None:
        """Back up etcd's data. This kills and restarts both processes."""
        self._exchange(self._data, self._saved)

    def restore(self) -> None:
        """Restore the data from `save`. This kills and restarts both processes."""
        self._exchange(self._saved, self._data)

    def stop(self) -> None:
        self.apiserver.kill()
        self.etcd.kill()

    @property
    def certificate(self) -> Path:
        """The API server's certificate, followed by its CA."""
        return self.folder / "certificates" / "apiserver.crt"

    def compact(self) -> None:
        """Make etcd forget every version but the newest."""
        self._etcd_call("kv/compaction", {"revision": self.revision(), "physical": True})

    def revision(self) -> int:
        """Return etcd's current revision."""
        answer = self._etcd_call("kv/range", {"key": base64.b64encode(b"/").decode(), "limit": 1})
        return int(answer["header"]["revision"])

    def preload(self, objects: Iterable[tuple[str, dict[str, Any]]]) -> None:
        """Write (key below /registry, object) straight to etcd: much faster than the API, and with no validation."""
        texts = ({"key": f"/registry/{key}", "value": json.dumps(value)} for key, value in objects)
        puts = ({name: base64.b64encode(text.encode()).decode() for name, text in each.items()} for each in texts)
        # etcd limits a transaction to 128 operations and 1.5 MiB. The first object of a batch stands for the others.
        for first in puts:
            batch = [first, *islice(puts, min(49, 2**20 // len(first["value"])))]
            self._etcd_call("kv/txn", {"success": [{"request_put": each} for each in batch]})

    def stored_keys(self, resource: str) -> set[str]:
        """Return the keys below /registry of all objects of a resource."""
        key, end = (base64.b64encode(f"/registry/{resource}{last}".encode()).decode() for last in "/0")
        found = self._etcd_call("kv/range", {"key": key, "range_end": end, "keys_only": True})
        return {base64.b64decode(entry["key"]).decode().removeprefix("/registry/") for entry in found.get("kvs", ())}

    def history(self, resource: str, since: int) -> Iterator[tuple[str, int, dict[str, Any]]]:
        """Yield (type, version, object) for every change of a custom resource after `since`, read from etcd.

        This works across API server restarts. A deletion comes with the object's last state.
        """
        prefix, whole = f"/registry/{resource}/", ("/registry/", "/registry0")
        key, range_end = (base64.b64encode(text.encode()).decode() for text in whole)
        create = {"key": key, "range_end": range_end, "start_revision": since + 1, "prev_kv": True}
        newest = self.revision()
        # Write an otherwise unused key, whose event marks the end of the history.
        self._etcd_call("kv/put", {"key": base64.b64encode(b"/registry/~").decode(), "value": ""})
        body = json.dumps({"create_request": create}).encode()
        request = urllib.request.Request(f"{self.etcd_url}/v3/watch", body, method="POST")
        with urllib.request.urlopen(request, timeout=30) as response:
            for line in response:
                for event in json.loads(line)["result"].get("events", ()):
                    version = int(event["kv"]["mod_revision"])
                    if version > newest:
                        return
                    if not base64.b64decode(event["kv"]["key"]).startswith(prefix.encode()):
                        continue
                    deleted = event.get("type") == "DELETE"
                    found = json.loads(base64.b64decode(event["prev_kv" if deleted else "kv"]["value"]))
                    yield "DELETED" if deleted else "MODIFIED", version, found

    def kubeconfig(self, user: str = "admin", *, server: str = "") -> Path:
        """Write a kubeconfig for the user. `server` overrides the API server's URL, for example with a proxy's."""
        cluster = {"server": server or self.url, "insecure-skip-tls-verify": True}
        content = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": user, "user": {"token": self.tokens[user]}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
        }
        path = self.folder / f"kubeconfig-{secrets.token_hex(4)}"
        path.write_text(yaml.safe_dump(content))
        return path

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send one blocking request as admin, and return the decoded response. For set-up before Berth runs."""
        headers = {"Authorization": f"Bearer {self.tokens['admin']}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=unverified(), timeout=10) as response:
            text = response.read().decode()
        return json.loads(text) if text.startswith("{") else text

    def _apiserver(self, flags: tuple[str, ...]) -> Process:
        return Process([*self._apiserver_base, *flags], self.folder / "apiserver.log")

    def _exchange(self, source: Path, target: Path) -> None:
        self.stop()
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
        self.start()

    def _ready(self) -> bool:
        try:
            return bool(self.call("GET", "/readyz") == "ok")
        except (OSError, urllib.error.URLError):
            return False

    def _etcd_ready(self) -> bool:
        try:
            self._etcd_call("maintenance/status", {})
        except (OSError, urllib.error.URLError):
            return False
        return True

    def _etcd_call(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        request = urllib.request.Request(f"{self.etcd_url}/v3/{path}", json.dumps(body).encode(), method="POST")
        with urllib.request.urlopen(request, timeout=10) as response:
            answer: dict[str, Any] = json.load(response)
        return answer

    def _etcd_command(self, binaries: Binaries) -> list[str]:
        peers = f"http://127.0.0.1:{free_port()}"
        return [
            str(binaries.etcd),
            f"--data-dir={self._data}",
            f"--listen-client-urls={self.etcd_url}",
            f"--advertise-client-urls={self.etcd_url}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
            "--unsafe-no-fsync",
            # An API server first compacts five minutes after it starts, so one that restarts often never does.
            "--auto-compaction-retention=10m",
            "--log-level=error",
        ]

    def _apiserver_command(self, binaries: Binaries) -> list[str]:
        return [
            str(binaries.apiserver),
            f"--etcd-servers={self.etcd_url}",
            f"--secure-port={self._port}",
            "--bind-address=127.0.0.1",
            f"--cert-dir={self.folder / 'certificates'}",
            "--service-cluster-ip-range=10.0.0.0/24",
            f"--service-account-key-file={self.folder / 'sa.key'}",
            f"--service-account-signing-key-file={self.folder / 'sa.key'}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--token-auth-file={self.folder / 'tokens.csv'}",
            "--authorization-mode=RBAC",
            "--max-requests-inflight=3000",
            "--max-mutating-requests-inflight=1000",
            *(_ALONE if self._alone else ()),
        ]


@contextmanager
def running(binaries: Binaries, folder: Path, crds: Path, *, flags: tuple[str, ...] = ()) -> Iterator[Cluster]:
    """Run a cluster with the CRDs in `crds` installed, and always stop it afterwards."""
    cluster = Cluster(binaries, folder, flags=flags)
    try:
        cluster.start()
        for path in sorted(crds.glob("*.yaml")):
            install(cluster, path)
        yield cluster
    finally:
        cluster.stop()


def install(cluster: Cluster, path: Path) -> None:
    """Like `install_crd`, for a file."""
    install_crd(cluster, yaml.load(path.read_text(), yaml.CSafeLoader))


def install_crd(cluster: Cluster, crd: dict[str, Any]) -> None:
    """Create a CustomResourceDefinition and wait until it is served."""
    spec = crd["spec"]
    cluster.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    served = f"/apis/{spec['group']}/{spec['versions'][0]['name']}/{spec['names']['plural']}"
    cluster.apiserver.wait_until(lambda: _served(cluster, served))


def _served(cluster: Cluster, path: str) -> bool:
    try:
        cluster.call("GET", path)
    except urllib.error.HTTPError:
        return False
    return True


@cache
def unverified() -> ssl.SSLContext:
    """Return a client TLS context that skips certificate verification. Cached, because creating one takes 40 ms."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _signing_key() -> str:
    """Return a new P-256 private key as PEM (SEC 1), which is what service account tokens are signed with."""
    # Any 31-byte number is below the order of the curve.
    secret = b"\x00" + secrets.token_bytes(31)
    curve = bytes.fromhex("06082a8648ce3d030107")
    fields = b"\x02\x01\x01" + b"\x04\x20" + secret + b"\xa0" + bytes([len(curve)]) + curve
    encoded = base64.encodebytes(b"\x30" + bytes([len(fields)]) + fields).decode()
    return f"-----BEGIN EC PRIVATE KEY-----\n{encoded}-----END EC PRIVATE KEY-----\n"


def _issue(certificate: Path) -> None:
    """Write an ECDSA certificate and its key. With its own RSA key, an API server spends a sixth of a test signing."""
    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1", "localhost")
    certificate.parent.mkdir(exist_ok=True)
    certificate.write_bytes(issued.cert_chain_pems[0].bytes() + authority.cert_pem.bytes())
    issued.private_key_pem.write_to_path(certificate.with_suffix(".key"))
