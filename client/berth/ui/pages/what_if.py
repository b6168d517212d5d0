"""The what-if page: simulates pasted manifests and changes of Nodes, and shows the placement on the map.

The page stores nothing. A submitted form is redirected to a link that contains the whole form, with the manifest
compressed in the parameter `m`, so that the result can be shared.
"""

import asyncio
import json
import os
import re
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from dataclasses import replace
from io import BytesIO
from typing import Any, Final, NamedTuple

from berth import application
from berth.application.values import text
from berth.cli.arguments.inputs import default_kinds
from berth.cli.arguments.lookup import watched_kinds
from berth.cli.failures import CliError, ServerError, skip_if_unavailable
from berth.cli.output.table import abridged_list
from berth.cli.simulate.cluster_changes import AUTO_COUNT, CandidateSpec
from berth.cli.simulate.scenario import MAX_ADDED, Scenario
from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.simulate.simulation_sums import is_runs, items_by_candidate
from berth.errors import BerthError, InvalidArgumentError, NotFoundError, PermissionDeniedError
from berth.ui.cluster_map import Domain, Map, Tile, first_lacking_resource, map_of
from berth.ui.outline import outline
from berth.ui.pages.cluster import inventory_of
from berth.ui.pages.page import Page, Query
from berth.ui.rendering import url
from berth.ui.source import Source
from berth.v1.simulation_pb2 import SimulationResult

MAX_MANIFEST_BYTES: Final = 2**20
TOO_LARGE: Final = "The manifest is larger than 1 MiB. Use `berth simulate -f` for it."
MAX_LINK_BYTES: Final = 32 * 2**10
# The fields of the form besides the manifest. `add` is a number of new Nodes, and `like` is the Node to copy.
_FIELDS: Final = ("namespace", "add", "like", "drain")
_LABELS: Final = {
    r"changes\[\d+\]\.add\.like[\w.]*:": "Copies of Node:",
    r"changes\[\d+\]\.add[\w.]*:": "Add Nodes:",
    r"changes(\[\d+\]\.drain[\w.]*)?:": "Drain Nodes:",
}
"""The form's label for each field of the request that an error of the server can name."""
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
_EXAMPLE_RUN: Final = """\
apiVersion: kruntimes.io/v1alpha1
kind: Run
metadata:
  name: example
  namespace: {namespace}
spec:
  runtime: {runtime}
  mode:
    task: {{}}
"""


async def show(source: Source, query: Query) -> Page:
    """Show the form, and its result if it was filled in. The manifest is `manifest`, or compressed in `m`."""
    form = {name: query.get(name, "").strip() for name in _FIELDS}
    form["manifest"] = query.get("manifest", "")
    values: dict[str, Any] = {"form": form, "problem": "", "report": None, "origin": _origin_of(query)}

    try:
        if "m" in query:
            form["manifest"] = _decompress_manifest(query["m"])
        if values["origin"] != "none":
            values |= await _run_simulation(source, form)
        else:
            values["example"] = link(form | {"manifest": await _example(source, form["namespace"])})
    except (CliError, InvalidArgumentError, NotFoundError, PermissionDeniedError) as error:
        values["problem"] = _in_words_of_form(error, form)
    return Page("what_if.html", "What if", values)


def _origin_of(query: Query) -> str:
    """Return what has filled in the form: a `post` that was too long for a link, a `link`, or `none`."""
    if "manifest" in query and not link(query):
        return "post"
    is_filled_in = "m" in query or "manifest" in query or query.get("drain", "").strip()
    return "link" if is_filled_in else "none"


def _in_words_of_form(error: CliError | BerthError, form: Query) -> str:
    if isinstance(error, NotFoundError) and (name := error.metadata.get("candidate")):
        label = "Copies of Node" if name == _node(form["like"]).name else "Drain Nodes"
        return f"{label}: there is no Node {name}."
    message = error.message
    if isinstance(error, ServerError):
        for field, label in _LABELS.items():
            message = re.sub(field, label, message)
    return message


async def _example(source: Source, namespace: str) -> str:
    """Return a Deployment or, if the server places only Runs, a Run for one of the cluster's runtimes."""
    if "Pod" in watched_kinds(await source.info()):
        return _EXAMPLE
    runtime = "python"
    with skip_if_unavailable([], "the runtimes"):
        page = await source.client.list_candidates(namespace=namespace, page_size=1)
        if page.candidates:
            namespace = page.candidates[0].namespace
            runtime = page.candidates[0].runtime
    namespace = namespace or source.session.settings.namespace
    return _EXAMPLE_RUN.format(namespace=json.dumps(namespace), runtime=json.dumps(runtime))


def link(form: Query) -> str:
    """Return a link that contains the whole form, or an empty string if it would be too long."""
    manifest = form.get("manifest", "").replace("\r\n", "\n").encode(errors="replace")
    packed = urlsafe_b64encode(zlib.compress(manifest)).decode()
    parameters = {name: form.get(name, "").strip() or None for name in _FIELDS}  # `url` leaves out None
    address = url("/what-if", **parameters, m=packed)
    if len(address) > MAX_LINK_BYTES or len(manifest) > MAX_MANIFEST_BYTES:
        return ""
    return address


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
    if not re.fullmatch(r"([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?", form["namespace"]):
        raise CliError("Namespace: write up to 63 lowercase letters, digits and hyphens.")
    session = source.session_in(form["namespace"] or source.session.settings.namespace)
    parsed = await asyncio.to_thread(_parse_manifest, form["manifest"], session.settings.namespace)
    notes = [warning.replace("--kinds", "Berth's kinds.yaml") for warning in parsed.warnings]
    if parsed.skipped:
        notes.append(f"Skipped, because they need no capacity: {', '.join(sorted(parsed.skipped))}.")

    added_nodes = _nodes_to_add(form)
    drained_nodes = [_node(name) for name in dict.fromkeys(form["drain"].replace(",", " ").split())]
    if not parsed.entries and not drained_nodes:
        reasons = notes or ["Paste a workload, or name a Node to drain."]
        raise CliError("\n".join(["There is nothing to place.", *reasons]))
    if added_nodes and _has_only_runs(parsed):
        if not drained_nodes:
            raise CliError("Add Nodes: a Run is placed on a Runtime Pod, so more Nodes do not help. Clear this field.")
        if not form["like"]:  # the server picks a Node only for the Pods of manifests, or for a drain alone
            raise CliError("Copies of Node: name the Node to copy.")

    # The page answers as `berth simulate` does, in which other Pending work takes no capacity.
    scenario = Scenario(session, parsed, add=added_nodes, drain=drained_nodes, remedies=True, ignore_pending=True)
    report = await _ask(source, scenario)

    notes += [f"{refusal.title}: {refusal.message}" for refusal in report.answer.refused]
    notes += report.skipped_hooks()
    maps = []
    with skip_if_unavailable(notes, "the map"):
        maps = await maps_of_simulation(source, report, {node.name for node in drained_nodes})

    outcome = _outcome_of(_naming_copied_nodes(report), await _namespace_hints(source, report, form))
    return {"maps": maps, "notes": notes, **outcome}


async def _ask(source: Source, scenario: Scenario) -> SimulationReport:
    """If copies of the most common Node do not help, try those of a remedy such as "1 more Node like node-3"."""
    report = await scenario.ask(source.client, profile="")
    if report.answer.fits or not scenario.add or scenario.add[0].name:
        return report
    advised = await replace(scenario, add=[]).ask(source.client, profile="")
    for model in filter(None, (remedy.like for remedy in advised.answer.remedies)):
        other = await replace(scenario, add=[replace(scenario.add[0], name=model)]).ask(source.client, profile="")
        if other.answer.fits:
            return other
    return report


def _outcome_of(report: SimulationReport, hints: list[str]) -> dict[str, Any]:
    """Return the template's values for the card with the results."""
    has_remedies = not hints  # they would add Pods to a Runtime that does not exist
    details = [outline(lines) for lines in report.details(remedies=has_remedies)]
    return {
        "report": report,
        "summary": report.summary(),
        "results": list(zip(report.results(), details, strict=True)),
        "hints": hints,
        "remedies": outline(report.overall_remedy_lines() if has_remedies else []),
    }


def _naming_copied_nodes(report: SimulationReport) -> SimulationReport:
    if report.conclusion or not report.answer.added:  # a search for `auto` has named the Node already
        return report
    copies = ", ".join(f"{addition.count} like {addition.like}" for addition in report.answer.added)
    return replace(report, conclusion=f"added {copies}")


async def _namespace_hints(source: Source, report: SimulationReport, form: Query) -> list[str]:
    """Return a hint for each Runtime that Runs may have missed only because they name no namespace."""
    if form["namespace"]:
        return []
    hints = []
    for runtime in sorted(_missed_runtimes(report)):
        try:
            page = await source.client.list_runtimes(names=[runtime])
        except PermissionDeniedError:
            where = "may be in another namespace"
        else:
            namespaces = [each.namespace for each in page.runtimes if each.pods]
            if not namespaces:
                continue
            where = f"has Pods in {abridged_list(namespaces, 80)}"
        hints.append(f"The Run names no namespace, and Runtime {runtime} {where}. Fill in the field Namespace.")
    return hints


def _missed_runtimes(report: SimulationReport) -> set[str]:
    """Return the Runtimes of the Runs that name no namespace, and have found no Runtime Pod."""
    runtimes = set()
    for workload, results in report.steps_by_workload():
        if workload is not None and any(result.reason == "NoRuntimePods" for result in results):
            bodies = [entry.origin.source.body for part in workload.parts for entry in part]
            runtimes |= {text(body, "spec", "runtime") for body in bodies if not text(body, "metadata", "namespace")}
    return runtimes - {""}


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


def _has_only_runs(parsed: application.Application) -> bool:
    kinds = {entry.manifest.get("kind") for entry in parsed.entries}
    return kinds - {"PodGroup", "CompositePodGroup"} == {"Run"}


def _node(name: str, count: int = 1) -> CandidateSpec:
    """Accept the name also as `kubectl get -o name` prints it."""
    return CandidateSpec(is_node=True, name=re.sub(r"^nodes?/(?=.)", "", name), count=count, capacity={})


def _nodes_to_add(form: Query) -> list[CandidateSpec]:
    count = form["add"].lower()
    if count == "0" or not (count or form["like"]):
        return []
    if count == "auto":
        return [_node(form["like"], AUTO_COUNT)]
    if not re.fullmatch(r"[1-9][0-9]{0,3}", count) or int(count) > MAX_ADDED:
        raise CliError(f"Add Nodes: write a number up to {MAX_ADDED}, or auto, to say how many copies to add.")
    return [_node(form["like"], int(count))]


# --- the result on maps -----------------------------------------------------------------------------------------------


class _MappedPool(NamedTuple):
    """The candidates on one map: those for items of a `kind`, in a `namespace`."""

    kind: str
    namespace: str


_NODES: Final = _MappedPool("Pod", namespace="")


async def maps_of_simulation(source: Source, report: SimulationReport, drained_nodes: set[str]) -> list[Map]:
    """Return a map of the Nodes, and one of the Runtime Pods of each namespace that gets Runs.

    A map shows the use before the simulation, and marks where the new items would go, and which Nodes would be drained
    or added.
    """
    maps = []
    for pool, results in _results_by_pool(report, drained_nodes).items():
        reading = await inventory_of(source, pool.kind, pool.namespace)
        if not reading.value.candidates:
            continue
        layout = map_of(reading.value, resource=first_lacking_resource(results), by=_first_topology_key(results))

        if pool == _NODES:
            _mark_drained_nodes(layout, drained_nodes)
            _add_new_nodes(layout, report)
        layout.mark_placements(items_by_candidate(results))
        layout.domains.sort(key=_is_unchanged)  # the domains in which something changes come first
        maps.append(layout)
    return maps


def _results_by_pool(report: SimulationReport, drained_nodes: set[str]) -> dict[_MappedPool, list[SimulationResult]]:
    results_by_pool: dict[_MappedPool, list[SimulationResult]] = {}
    if drained_nodes or report.answer.added:  # changed Nodes get a map even if no Pod is placed
        results_by_pool[_NODES] = []
    for result in report.results():
        if is_runs(result) and result.HasField("forecast"):
            continue  # a Run on a drained Node ends or starts again, and has no new place to show
        results_by_pool.setdefault(_pool_of(result), []).append(result)
    return results_by_pool


def _pool_of(result: SimulationResult) -> _MappedPool:
    if not is_runs(result):
        return _NODES
    return _MappedPool("Run", result.group.root.namespace or result.namespace)


def _first_topology_key(results: list[SimulationResult]) -> str:
    """Return the first topology key of a group, or "", which selects the map's default grouping."""
    for result in results:
        if result.group.root.topology_key:
            return result.group.root.topology_key
    return ""


def _mark_drained_nodes(layout: Map, drained_nodes: set[str]) -> None:
    for tile in layout.whole.tiles:
        if tile.name in drained_nodes:
            tile.change = "drained"


def _add_new_nodes(layout: Map, report: SimulationReport) -> None:
    """Put each new Node into the domain of the Node that it copies."""
    copy_counts = {addition.like: addition.count for addition in report.answer.added}
    for domain in layout.domains:
        new_tiles = []
        for original in domain.tiles:
            new_tiles += _empty_copies(original, copy_counts.get(original.name, 0))
        domain.tiles += new_tiles


def _empty_copies(original: Tile, count: int) -> list[Tile]:
    return [
        Tile(f"{original.name}-new-{number}", namespace="", capacity=original.capacity, used=0, change="new")
        for number in range(1, count + 1)
    ]


def _is_unchanged(domain: Domain) -> bool:
    return not any(tile.placed or tile.change for tile in domain.tiles)
