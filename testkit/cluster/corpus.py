"""Replays the corpus of API server verdicts on a real API server: one request per case, each in its own namespace.

A case has two steps, `begun` and `ask`, because a server with other feature gates may store its initial object.
PriorityClasses are cluster-scoped and one may be the global default, so cases must not overlap or leave one behind.
Only `moved` looks at the expected verdict.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Self

import msgspec

from testkit.cluster.api import Api
from testkit.workload.workload_corpus import CorpusCase, look_up

JSON = dict[str, Any]
_GROUPS: Final = {"Workload": "workloads", "PodGroup": "podgroups", "CompositePodGroup": "compositepodgroups"}
_OTHERS: Final = {
    "Job": ("batch/v1", "jobs"),
    "Pod": ("v1", "pods"),
    "PriorityClass": ("scheduling.k8s.io/v1", "priorityclasses"),
}
"""Kind -> (apiVersion, resource), for kinds that do not use the API version of the case."""


@dataclass(frozen=True)
class Verdict:
    """The API server's response. `stored` holds the values that the case checks, by field path."""

    verdict: str
    code: int
    reason: str
    causes: list[tuple[str, str]]
    stored: JSON

    @classmethod
    def wanted(cls, case: CorpusCase) -> Self:
        """Return the verdict that the corpus expects."""
        return cls(*case.want, stored=case.data.get("stored") or {})


def moved(case: CorpusCase, got: Verdict) -> list[str]:
    """Return one message that lists how the verdict differs from the corpus, or an empty list if it matches."""
    want = Verdict.wanted(case)
    lines = [
        f"    {field}: want {getattr(want, field)!r}, got {getattr(got, field)!r}"
        for field in Verdict.__dataclass_fields__
        if getattr(want, field) != getattr(got, field)
    ]
    return ["\n".join([f"  {case.id} ({case.data['behaviour']})", *lines])] if lines else []


class Question:
    """One case and its namespace."""

    def __init__(self, case: CorpusCase, namespace: str) -> None:
        self._case = case
        self._data = case.data
        self._namespace = namespace
        self._old: JSON | None = None

    @classmethod
    async def begun(cls, case: CorpusCase, api: Api) -> Self:
        """Create the namespace and, for an update, the initial object. Then delete the PriorityClasses of the set-up.

        `api` is a server of the release that stored the initial object, which may serve the kind in another version.
        """
        question = cls(case, await api.new_namespace())
        if "old" in case.data:
            await question._set_up(api)
            question._old = await question._store(api)
            await question._withdraw(api, case.data.get("setup", ()))
        return question

    async def ask(self, api: Api) -> Verdict:
        """Send the request of the case."""
        if self._old is None:
            await self._set_up(api)
        code, answer = await self._request(api)
        verdict = await self._verdict(api, code, answer)
        left = list(self._data.get("setup", ())) if self._old is None else []
        if self._old is not None or verdict.verdict == "accepted":
            left.append(self._data["object"])
        await self._withdraw(api, left)
        return verdict

    async def _store(self, api: Api) -> JSON:
        old = self._data["old"]
        version = self._case.old_version
        stored = await api.send("POST", self._path(old, version=version), self._body(old, version=version))
        if "old_status" in self._data:
            path = self._path(old, stored["metadata"]["name"], version=version) + "/status"
            stored = await api.send("PUT", path, {**stored, "status": self._data["old_status"]})
        return stored

    async def _request(self, api: Api) -> tuple[int, JSON]:
        data = self._data
        params = {"fieldValidation": data["field_validation"]} if "field_validation" in data else {}
        body = self._body(data["object"])
        if self._old is None:
            return await _answer(api, "POST", self._path(body), body, params)
        metadata = self._old["metadata"]
        path = self._path(body, metadata["name"]) + ("/status" if data["operation"] == "status" else "")
        if data.get("resource_version") != "omitted":
            body["metadata"] = {**body["metadata"], "resourceVersion": metadata["resourceVersion"]}
        if data.get("resource_version") == "stale":
            newer = {**self._old, "metadata": {**metadata, "labels": {"a": "b"}}}
            await api.send("PUT", self._path(body, metadata["name"]), newer)
        return await _answer(api, "PUT", path, _with_uid(body, metadata["uid"]), params)

    async def _verdict(self, api: Api, code: int, answer: JSON) -> Verdict:
        stored = answer
        if "read_version" in self._data and code < 300:
            path = self._path(self._data["object"], answer["metadata"]["name"], version=self._data["read_version"])
            stored = await api.send("GET", path)
        values = {path: look_up(stored, path) for path in self._data.get("stored") or ()}
        if code < 300:
            return Verdict("accepted", code, "", [], values)
        causes = (answer.get("details") or {}).get("causes") or ()
        shown = sorted((cause.get("field", ""), cause["reason"]) for cause in causes)
        return Verdict("rejected", code, answer.get("reason", ""), shown, values)

    # --- set-up ---------------------------------------------------------------------------------------------------

    async def _set_up(self, api: Api) -> None:
        for item in self._data.get("setup", ()):
            await api.send("POST", self._path(item), self._body(item))
            if item["kind"] == "PriorityClass":
                await self._until_admission(api, item["metadata"]["name"], knows=True)

    async def _withdraw(self, api: Api, items: Iterable[JSON]) -> None:
        """Delete the PriorityClasses among `items`. All of them must exist."""
        for item in items:
            if item["kind"] == "PriorityClass":
                name = item["metadata"]["name"]
                # Admission may not have seen the class yet, and could otherwise see it after the deletion.
                await self._until_admission(api, name, knows=True)
                await api.send("DELETE", self._path(item, name))
                await self._until_admission(api, name, knows=False)

    async def _until_admission(self, api: Api, name: str, *, knows: bool) -> None:
        """Wait until admission, which watches PriorityClasses, has seen the creation (`knows`) or deletion of one."""
        spec = {"priorityClassName": name, "containers": [{"name": "main", "image": "busybox"}]}
        probe = self._body({"kind": "Pod", "metadata": {"name": "probe"}, "spec": spec})
        code = 0
        while code != (201 if knows else 403):
            code, answer = await _answer(api, "POST", self._path(probe), probe, {"dryRun": "All"})
            assert code in {201, 403}, answer

    # --- addresses ------------------------------------------------------------------------------------------------

    def _served(self, item: JSON, version: str = "") -> tuple[str, str]:
        """Return apiVersion and resource of an object's kind."""
        kind = item["kind"]
        return _OTHERS.get(kind) or (f"scheduling.k8s.io/{version or self._case.version}", _GROUPS[kind])

    def _path(self, item: JSON, name: str = "", *, version: str = "") -> str:
        api_version, resource = self._served(item, version)
        parts = ["", "apis" if "/" in api_version else "api", api_version]
        parts += [] if item["kind"] == "PriorityClass" else ["namespaces", self._namespace]
        return "/".join([*parts, resource, *filter(None, [name])])

    def _body(self, item: JSON, *, version: str = "") -> JSON:
        return {"apiVersion": self._served(item, version)[0], **item}


async def _answer(api: Api, method: str, path: str, body: JSON, params: Mapping[str, str]) -> tuple[int, JSON]:
    """Return the status code and body, also of a failed request. A body that is not JSON is returned as {}."""
    answer = await api.connection.request(method, path, params=params, body=msgspec.json.encode(body))
    try:
        return answer.code, msgspec.json.decode(answer.body, type=JSON)
    except msgspec.DecodeError:
        return answer.code, {}


def _with_uid(body: JSON, uid: str) -> JSON:
    """Replace the corpus's placeholder "UID" with the UID of the stored object."""
    return msgspec.json.decode(msgspec.json.encode(body).replace(b'"UID"', msgspec.json.encode(uid)), type=JSON)
