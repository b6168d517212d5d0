"""The what-if page: simulates pasted manifests and changes of Nodes, and shows the placement on the map.

The page stores nothing. A submitted form is redirected to a link that contains the whole form, with the manifest
compressed in the parameter `m`, so that the result can be shared.
"""

import asyncio
import os
import re
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections import Counter
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

import click

from berth import application
from berth.cli import candidate_specs
from berth.cli.candidate_specs import CandidateSpec
from berth.cli.failures import CliError, skip_if_unavailable
from berth.cli.inputs import default_kinds
from berth.cli.scenario import Scenario
from berth.cli.simulation_report import SimulationReport
from berth.cli.simulation_sums import is_runs
from berth.errors import InvalidArgumentError, NotFoundError, PermissionDeniedError
from berth.ui.cluster_map import Map, Tile, map_of
from berth.ui.outline import outline
from berth.ui.pages.cluster import inventory_of
from berth.ui.pages.page import Page, Query
from berth.ui.rendering import url
from berth.ui.source import Source

if TYPE_CHECKING:
    from berth.v1.simulation_pb2 import SimulationResult

MAX_MANIFEST_BYTES: Final = 2**20
TOO_LARGE: Final = "The manifest is larger than 1 MiB. Use `berth simulate -f` for it."
MAX_LINK_BYTES: Final = 32 * 2**10
# The fields of the form besides the manifest. `add` is a number of new Nodes, and `like` is the Node to copy.
_FIELDS: Final = ("namespace", "add", "like", "drain")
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
    address = url("/what-if", **{name: form.get(name, "").strip() or None for name in _FIELDS}, m=packed)
    return address if len(address) <= MAX_LINK_BYTES and len(manifest) <= MAX_MANIFEST_BYTES else ""


async def show(source: Source, query: Query) -> Page:
    """Show the form, and its result if it was filled in. The manifest is `manifest`, or compressed in `m`."""
    form = {name: query.get(name, "").strip() for name in _FIELDS} | {"manifest": query.get("manifest", "")}
    values: dict[str, Any] = {"form": form, "problem": "", "report": None, "example": link({"manifest": _EXAMPLE})}
    try:
        if "m" in query:
            form["manifest"] = _unpacked(query["m"])
        if "m" in query or "manifest" in query or form["drain"]:
            values |= await _simulated(source, form)
    except (CliError, click.BadParameter, InvalidArgumentError, NotFoundError, PermissionDeniedError) as error:
        values["problem"] = error.message
    return Page("what_if.html", "What if", values)


def _unpacked(packed: str) -> str:
    """Decode the manifest in a link. The size is limited, because a short link can inflate to a huge text."""
    try:
        inflater = zlib.decompressobj()
        manifest = inflater.decompress(urlsafe_b64decode(packed), MAX_MANIFEST_BYTES + 1)
        if inflater.eof:
            return manifest.decode()
    except (ValueError, zlib.error):
        pass
    raise CliError("The manifest in this link is incomplete or too large. Copy the whole link, or paste the manifest.")


async def _simulated(source: Source, form: Query) -> dict[str, Any]:
    """Run the simulation that the form describes, and return the values for the template."""
    session = source.session_in(form["namespace"] or source.session.settings.namespace)
    parsed = await asyncio.to_thread(_application, form["manifest"], session.settings.namespace)
    drain = [candidate_specs.candidate(f"node/{name}") for name in form["drain"].replace(",", " ").split()]
    if not parsed.entries and not drain:
        raise CliError("There is nothing to place. Paste a workload, or name a Node to drain.")
    report = await Scenario(session, parsed, add=_added(form), drain=drain, remedies=True).ask(
        source.client, profile=""
    )
    results = report.results()
    notes = list(parsed.warnings)
    if parsed.skipped:
        notes.append(f"Skipped, because they need no capacity: {', '.join(sorted(parsed.skipped))}.")
    maps = []
    with skip_if_unavailable(notes, "the map"):
        maps = await _maps(source, report, drain)
    blocks = list(zip(results, map(outline, report.details(remedies=True)), strict=True))
    shown = {"summary": report.summary(), "results": blocks, "remedies": outline(report.remedies())}
    return {"report": report, "maps": maps, "notes": notes} | shown


def _application(manifest: str, namespace: str) -> application.Application:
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


def _added(form: Query) -> list[CandidateSpec]:
    """Return the Nodes to add. A count of 0 in the result means `auto`: as many as are needed."""
    if form["add"] in ("", "0"):
        return []
    if not re.fullmatch(r"auto|[1-9][0-9]{0,3}", form["add"]):
        raise CliError("Add Nodes: write a number up to 5000, or auto.")
    count = 0 if form["add"] == "auto" else int(form["add"])
    return [CandidateSpec(is_node=True, name=form["like"], count=count, capacity={})]


async def _maps(source: Source, report: SimulationReport, drain: list[CandidateSpec]) -> list[Map]:
    """Return a map of the Nodes, and one of the Runtime Pods of each namespace that gets Runs."""
    # The results for each map, by the kind of item and the namespace.
    pools: dict[tuple[str, str], list[SimulationResult]] = {}
    of_nodes = ("Pod", "")
    if drain or report.answer.added:  # changed Nodes get a map even if no Pod is placed
        pools[of_nodes] = []
    for outcome in report.results():
        namespace = outcome.group.root.namespace or outcome.namespace
        pools.setdefault(("Run", namespace) if is_runs(outcome) else of_nodes, []).append(outcome)
    maps = []
    for (kind, namespace), results in pools.items():
        inventory = (await inventory_of(source, kind, namespace)).value
        # Show the first resource that is lacking, grouped by the first topology key of a group.
        lacking = (lack.resource for result in results for why in result.diagnosis.reasons for lack in why.lacks)
        keys = (result.group.root.topology_key for result in results if result.group.root.topology_key)
        layout = map_of(inventory, resource=next(lacking, ""), by=next(keys, ""))
        if kind == "Pod":
            _change(layout, report, {drained.name for drained in drain})
        placed = Counter[str]()
        for result in results:
            placed.update({placement.candidate: placement.count for placement in result.placements})
        layout.mark(placed)
        # The domains in which something changes come first.
        layout.domains.sort(key=lambda domain: not any(tile.placed or tile.change for tile in domain.tiles))
        maps.append(layout)
    return maps


def _change(layout: Map, report: SimulationReport, drained: set[str]) -> None:
    """Mark the drained Nodes, and put each new Node into the domain of the Node that it copies."""
    added = {addition.like: addition.count for addition in report.answer.added}
    for domain in layout.domains:
        for tile in list(domain.tiles):
            tile.change = "drained" if tile.name in drained else ""
            numbers = range(1, added.get(tile.name, 0) + 1)
            domain.tiles += [
                Tile(f"{tile.name}-new-{number}", namespace="", capacity=tile.capacity, used=0, change="new")
                for number in numbers
            ]
