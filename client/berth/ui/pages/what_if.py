"""The what-if page: simulates pasted manifests and changes of Nodes, and shows the placement on the map.

The page stores nothing. A submitted form is redirected to a link that contains the whole form, with the manifest
compressed in the parameter `m`, so that the result can be shared.
"""

import asyncio
import os
import re
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from io import BytesIO
from typing import Any, Final

import click

from berth import application
from berth.cli.arguments.inputs import default_kinds
from berth.cli.failures import CliError, skip_if_unavailable
from berth.cli.simulate import candidate_specs
from berth.cli.simulate.candidate_specs import CandidateSpec
from berth.cli.simulate.scenario import Scenario
from berth.errors import InvalidArgumentError, NotFoundError, PermissionDeniedError
from berth.ui.outline import outline
from berth.ui.pages.page import Page, Query
from berth.ui.pages.what_if_maps import maps_of_simulation
from berth.ui.rendering import url
from berth.ui.source import Source

MAX_MANIFEST_BYTES: Final = 2**20
TOO_LARGE: Final = "The manifest is larger than 1 MiB. Use `berth simulate -f` for it."
MAX_LINK_BYTES: Final = 32 * 2**10
# The fields of the form besides the manifest. `add` is a number of new Nodes, and `like` is the Node to copy.
_FIELDS: Final = ("namespace", "add", "like", "drain")
_AS_MANY_AS_NEEDED: Final = 0
"""The count of new Nodes with which a simulation finds the number itself."""
_EXAMPLE: Final = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 6
  selector: {matchLabels: {app: example}}
  template:
    metadata: {labels: {app: example}}
    spec:
      containers:
        - name: web
          image: example/web:1
          resources:
            requests: {cpu: "2", memory: 4Gi}
"""


def link(form: Query) -> str:
    """Return a link that contains the whole form, or an empty string if it would be too long."""
    manifest = form.get("manifest", "").replace("\r\n", "\n").encode(errors="replace")
    packed = urlsafe_b64encode(zlib.compress(manifest)).decode()
    parameters = {name: form.get(name, "").strip() or None for name in _FIELDS}  # `url` leaves out None
    address = url("/what-if", **parameters, m=packed)
    if len(address) > MAX_LINK_BYTES or len(manifest) > MAX_MANIFEST_BYTES:
        return ""
    return address


async def show(source: Source, query: Query) -> Page:
    """Show the form, and its result if it was filled in. The manifest is `manifest`, or compressed in `m`."""
    form = {name: query.get(name, "").strip() for name in _FIELDS}
    form["manifest"] = query.get("manifest", "")
    values: dict[str, Any] = {"form": form, "problem": "", "report": None, "example": link({"manifest": _EXAMPLE})}

    try:
        if "m" in query:
            form["manifest"] = _decompress_manifest(query["m"])
        is_filled_in = "m" in query or "manifest" in query or form["drain"] != ""
        if is_filled_in:
            values |= await _run_simulation(source, form)
    except (CliError, click.BadParameter, InvalidArgumentError, NotFoundError, PermissionDeniedError) as error:
        values["problem"] = error.message
    return Page("what_if.html", "What if", values)


def _decompress_manifest(packed: str) -> str:
    """Decode the manifest in a link. The size is limited, because a short link can inflate to a huge text."""
    try:
        inflater = zlib.decompressobj()
        manifest = inflater.decompress(urlsafe_b64decode(packed), MAX_MANIFEST_BYTES + 1)
        if inflater.eof:
            return manifest.decode()
    except (ValueError, zlib.error):
        pass
    raise CliError("The manifest in this link is incomplete or too large. Copy the whole link, or paste the manifest.")


async def _run_simulation(source: Source, form: Query) -> dict[str, Any]:
    """Run the simulation that the form describes, and return the values for the template."""
    session = source.session_in(form["namespace"] or source.session.settings.namespace)
    parsed = await asyncio.to_thread(_parse_manifest, form["manifest"], session.settings.namespace)
    drained_nodes = _nodes_to_drain(form)
    if not parsed.entries and not drained_nodes:
        raise CliError("There is nothing to place. Paste a workload, or name a Node to drain.")

    scenario = Scenario(session, parsed, add=_nodes_to_add(form), drain=drained_nodes, remedies=True)
    report = await scenario.ask(source.client, profile="")
    results = report.results()

    notes = list(parsed.warnings)
    if parsed.skipped:
        notes.append(f"Skipped, because they need no capacity: {', '.join(sorted(parsed.skipped))}.")
    maps = []
    with skip_if_unavailable(notes, "the map"):
        maps = await maps_of_simulation(source, report, {node.name for node in drained_nodes})

    details = [outline(lines) for lines in report.details(remedies=True)]
    return {
        "report": report,
        "maps": maps,
        "notes": notes,
        "summary": report.summary(),
        "results": list(zip(results, details, strict=True)),
        "remedies": outline(report.overall_remedy_lines()),
    }


def _parse_manifest(manifest: str, namespace: str) -> application.Application:
    """Parse the text. It is only ever passed as a stream, so it cannot name a file."""
    data = manifest.encode(errors="replace")
    if len(data) > MAX_MANIFEST_BYTES:
        raise CliError(TOO_LARGE)
    if not manifest.strip():
        return application.Application()
    try:
        kinds = default_kinds(os.environ)
        return application.read("-", namespace=namespace, kinds=kinds, stdin=BytesIO(data), stdin_name="manifest")
    except application.InputError as error:
        raise CliError(str(error)) from None


def _nodes_to_drain(form: Query) -> list[CandidateSpec]:
    names = form["drain"].replace(",", " ").split()
    return [candidate_specs.candidate(f"node/{name}") for name in names]


def _nodes_to_add(form: Query) -> list[CandidateSpec]:
    if form["add"] in ("", "0"):
        return []
    if not re.fullmatch(r"auto|[1-9][0-9]{0,3}", form["add"]):
        raise CliError("Add Nodes: write a number up to 5000, or auto.")
    count = _AS_MANY_AS_NEEDED if form["add"] == "auto" else int(form["add"])
    return [CandidateSpec(is_node=True, name=form["like"], count=count, capacity={})]
