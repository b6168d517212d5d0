"""Reads the recorded API server verdicts of each Kubernetes release, and replays them against `review`.

`tests/cluster/test_workload_corpus.py` sends the same cases to a real API server.
"""

import copy
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from berth.workload import RELEASES, Answer, Rules, review

FOLDERS = {release: Path(__file__).parents[2] / "tests" / "vectors" / f"workload-api-{release}" for release in RELEASES}

# Cases that no review of a single object can decide, and why.
NOT_JUDGED = {
    "pod-workload-ref": "judges the rest of a Pod: that its spec has no field of this name",
    "workload-other-namespace": "judges the URL: the namespace of the path, which a review does not know",
}

_Loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True)
class CorpusCase:
    """One request in one API version, and the response of one release's API server.

    `file` is the name of the case's file, without the suffix.
    """

    version: str
    data: dict[str, Any]
    kubernetes: str
    file: str = ""

    @property
    def id(self) -> str:
        """Unique among all cases."""
        return f"{self.data['id']}-{self.version}-{self.kubernetes}"

    @property
    def old_kubernetes(self) -> str:
        """The release of the API server that stored the old object."""
        return str(self.data.get("old_kubernetes", self.kubernetes))

    @property
    def old_version(self) -> str:
        """The API version of the old object: `version`, unless the old release does not serve the kind in it."""
        known = RELEASES[self.old_kubernetes].versions.get(self.data["object"]["kind"], (self.version,))
        return self.version if self.version in known else known[0]

    @property
    def want(self) -> tuple[str, int, str, list[tuple[str, str]]]:
        """Verdict, code, reason and the causes' fields and reasons, in order."""
        causes = sorted((cause["field"], cause["reason"]) for cause in self.data["causes"])
        return self.data["verdict"], self.data["code"], self.data.get("reason", ""), causes

    @property
    def want_stored(self) -> dict[str, Any]:
        """The expected stored values by path. With `read_version`, omit apiVersion, which the server chooses."""
        stored = dict(self.data.get("stored") or {})
        if "read_version" in self.data:
            stored.pop("apiVersion", None)
        return stored


def cases(kubernetes: str = "") -> tuple[CorpusCase, ...]:
    """Return the cases of one release or of all, except for Jobs, which `review` does not handle."""
    return tuple(
        case for case in all_cases() if case.data["object"]["kind"] != "Job" and kubernetes in ("", case.kubernetes)
    )


@cache
def all_cases() -> tuple[CorpusCase, ...]:
    """Return every case, once for each API version that gives the same response."""
    return tuple(
        CorpusCase(version, data, release, file.stem)
        for release, folder in FOLDERS.items()
        for file in sorted(folder.glob("*.yaml"))
        for data in yaml.load(file.read_text(encoding="utf-8"), _Loader)  # noqa: S506 - a safe loader
        for version in (data["version"], *(data.get("also") or ()))
    )


def replay(case: CorpusCase, rules: str | Rules) -> Answer:
    """Replay a case against `review`: create the old object, if there is one, and then send the request."""
    data = case.data
    known: dict[str, Any] = {name: data[name] for name in ("gates", "field_validation") if name in data}
    known["kubernetes"] = case.kubernetes
    known["classes"] = [item for item in data.get("setup", ()) if item["kind"] == "PriorityClass"]
    body = copy.deepcopy(data["object"])
    if data["operation"] == "create":
        return review("create", body, version=case.version, old=_namesake(data), rules=rules, **known)
    old = _stored(case, known)
    if data.get("resource_version") != "omitted":
        body["metadata"]["resourceVersion"] = "2" if data.get("resource_version") != "stale" else "1"
    subresource = "status" if data["operation"] == "status" else None
    return review("update", body, version=case.version, old=old, subresource=subresource, rules=rules, **known)


def causes_of(answer: Answer) -> tuple[str, int, str, list[tuple[str, str]]]:
    """An answer in the form of `CorpusCase.want`."""
    causes = sorted((cause.field, str(cause.reason)) for cause in answer.causes)
    return answer.verdict, answer.code, answer.reason, causes


def look_up(body: Any, path: str) -> Any:
    """The value at a path such as `spec.podGroupTemplates.0.priority`; None where there is nothing."""
    for step in path.split("."):
        if body is None:
            return None
        body = body[int(step)] if isinstance(body, list) else body.get(step)
    return body


def _stored(case: CorpusCase, known: dict[str, Any]) -> dict[str, Any]:
    """Return `old` as the server stored it, with the feature gates that were set at that time."""
    data = case.data
    at_that_time = data.get("old_gates", data.get("gates"))
    answer = review(
        "create",
        data["old"],
        version=case.old_version,
        classes=known["classes"],
        gates=at_that_time,
        rules="server",
        kubernetes=case.old_kubernetes,
    )
    assert answer.object is not None, answer
    stored = {**answer.object, "apiVersion": f"scheduling.k8s.io/{case.version}"}
    stored["metadata"]["resourceVersion"] = "2"
    if "old_status" in data:
        stored["status"] = data["old_status"]
    return stored


def _namesake(data: dict[str, Any]) -> dict[str, Any] | None:
    """Return the setup object that has the same kind and name as the request's object, if any."""
    same = (
        item
        for item in data.get("setup", ())
        if item["kind"] == data["object"]["kind"] and item["metadata"]["name"] == data["object"]["metadata"].get("name")
    )
    return next(same, None)
