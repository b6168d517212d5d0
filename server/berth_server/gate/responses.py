"""Turns the API server's response to the dry run of one object into a result, for `berth simulate --helm`.

The result is a `TriedObject`. It has either a refusal, or the object as the API server would store it. `manifest` is
the object as the chart renders it, and `live` is the object in the cluster now.
"""

from dataclasses import replace
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, sequence
from berth_server.gate import messages
from berth_server.kinds.pod.model.revisions import RESTARTED
from berth_server.kube.client.about import decode_json_response
from berth_server.kube.client.api_errors import status_of
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import warnings_of

INVALID_CODES: Final = (400, 413, 422, 500)
"""The status codes for an invalid object. Server-side apply answers 500 for one that does not match its schema."""
NOT_ADMITTED_CODES: Final = (403, 404, 409)
"""The status codes that depend on the cluster's state, such as a quota, a missing namespace or a taken name."""
_TEMPLATE_ANNOTATIONS: Final = ("spec", "template", "metadata", "annotations")
_DEFAULT_NODE_PORTS: Final = range(30000, 32768)


def interpret_response(response: Response, manifest: JSON, live: JSON) -> TriedObject:
    """Return the result of a dry run: a refusal, or the object as it would be stored, compared with `live`."""
    if response.code in INVALID_CODES or response.code in NOT_ADMITTED_CODES:
        return TriedObject(manifest, refusal=describe_refusal(response, manifest))

    stored = decode_json_response(response)
    is_unchanged = _has_same_content(stored, live)
    stored.pop("status", None)
    stored["metadata"].pop("managedFields", None)
    _remove_old_restart_annotation(stored, live)

    if is_unchanged:
        return TriedObject(stored, is_unchanged=True)
    return add_warnings(TriedObject(stored), response)


def _has_same_content(stored: JSON, live: JSON) -> bool:
    content_keys = [key for key in stored | live if key not in ("metadata", "status")]
    return all(stored.get(key) == live.get(key) for key in content_keys)


def _remove_old_restart_annotation(stored: JSON, live: JSON) -> None:
    """Remove the annotation of `kubectl rollout restart` if it is only left over from an earlier restart.

    A simulation would take the annotation as a request to restart.
    """
    if get(stored, *_TEMPLATE_ANNOTATIONS, RESTARTED) == get(live, *_TEMPLATE_ANNOTATIONS, RESTARTED):
        mapping(stored, *_TEMPLATE_ANNOTATIONS).pop(RESTARTED, None)


def interpret_validation(response: Response, manifest: JSON, note_if_not_admitted: str) -> TriedObject:
    """Return the result of a dry run that was sent only to learn whether a new object is valid.

    Only an invalid object counts as refused. Raises KubeError if there is no verdict, as when the API server is busy.
    """
    if messages.is_name_taken(response):  # which is expected
        return add_warnings(TriedObject(manifest), response)
    if response.code in NOT_ADMITTED_CODES:
        if messages.is_from_rule(messages.message_of(response)):  # it may well refuse the real object too
            return TriedObject(manifest, doubt=describe_refusal(response, manifest))
        return add_warnings(TriedObject(manifest, why_unvalidated=note_if_not_admitted), response)
    return replace(interpret_response(response, manifest, live={}), body=manifest)


def describe_refusal(response: Response, manifest: JSON) -> str:
    """Return the sentence that reports the API server's refusal of `manifest`."""
    status = status_of(response.body)
    # The sentence ends up in the log of a CI job, so it must not contain a Secret's data.
    if manifest["kind"] == "Secret" and response.code in INVALID_CODES:
        invalid_fields = ", ".join(field for field in status.fields if field != "patch")
        fix = invalid_fields or "its quoting and its base64"
        return f"the API server refuses it; check {fix} (the message is hidden, because it may quote the Secret)"
    message = status.message or f"HTTP {response.code}"
    return f"the API server refuses it: {message}"


def describe_temporary_refusal(response: Response, manifest: JSON) -> str:
    """Return the note for a refusal that the upgrade's other changes may lift."""
    return f"without the upgrade's other changes, {describe_refusal(response, manifest)}"


def add_warnings(tried: TriedObject, response: Response) -> TriedObject:
    """Add the API server's warnings. An unknown field is dropped, so the upgrade does not do what the chart says."""
    for warning in warnings_of(response):
        if warning.startswith("unknown field"):
            tried = tried.with_doubt(f"the API server drops the {warning}")
        elif tried.body["kind"] != "Secret":  # a policy's warning may quote the Secret's data
            tried = replace(tried, api_warnings=(*tried.api_warnings, warning))
    return tried


def doubt_unusual_node_ports(tried: TriedObject, manifest: JSON) -> TriedObject:
    """Add a doubt for each new nodePort of a Service that is outside the default range.

    A dry run accepts any nodePort, and no API shows the range that a cluster allows. Only the manifest's ports count,
    because a dry run fills in placeholders outside the range.
    """
    if tried.body["kind"] != "Service" or tried.refusal:
        return tried
    live_ports = _node_ports_of(tried.live)
    for port in _node_ports_of(manifest):
        if port not in live_ports and port not in _DEFAULT_NODE_PORTS:
            problem = "is outside the default range 30000-32767, and a dry run does not check the cluster's range"
            tried = tried.with_doubt(f"nodePort {port} {problem}")
    return tried


def _node_ports_of(service: JSON) -> list[int]:
    node_ports = [get(port, "nodePort") for port in sequence(service, "spec", "ports")]
    return [port for port in node_ports if port]
