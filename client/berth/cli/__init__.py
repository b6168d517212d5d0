"""The `berth` command: one verb a module. It talks to a server through the SDK.

A verb's module is imported when the verb is run, and gRPC when a server is called: help, completion and the linter need
neither.
"""

try:
    from berth.cli.lazy import LazyGroup
except ModuleNotFoundError:
    # pip installs the command with the SDK, whatever the extras are.
    raise SystemExit("error: the command line needs its extra: pip install 'berth-scheduler[cli]'") from None

VERBS = {
    "get": ("berth.cli.get:get", "List Runs, Pods, groups, candidates, reservations or the queue."),
    "describe": ("berth.cli.describe:describe", "Show everything about a Run, Pod, group or candidate."),
    "why": ("berth.cli.why:why", "Say why a Run, Pod or group waits, and what would help."),
    "explain": ("berth.cli.explain:explain", "Show what every plugin says about every candidate."),
    "simulate": ("berth.cli.simulate:simulate", "Ask what would fit, also with more Nodes or fewer items."),
    "filter": ("berth.cli.reads:filter_", "Judge every candidate: could it take the item, and if not, why."),
    "score": ("berth.cli.reads:score", "Rank the candidates, plugin by plugin."),
    "plan": ("berth.cli.plan:plan", "Decide where items go, and reserve the room; or only say so."),
    "reserve": ("berth.cli.writes:reserve", "Take room for an item on a candidate of your choice."),
    "release": ("berth.cli.writes:release", "Give reserved room back."),
    "bind": ("berth.cli.writes:bind", "Assign an item to a candidate."),
    "top": ("berth.cli.top:top", "Show pools, waiting items and decisions on a live screen."),
    "watch": ("berth.cli.watch:watch", "Print decisions as they are made."),
    "dump": ("berth.cli.dumps:dump", "Save the server's whole state to a file."),
    "replay": ("berth.cli.dumps:replay", "Make the decisions of a dump again, and compare."),
    "doctor": ("berth.cli.doctor:doctor", "Check the connection, the server and your rights."),
    "workload": ("berth.cli.workload:workload", "Check manifests of groups, without a server."),
    "completion": ("berth.cli.completion:completion", "Print what makes a shell complete commands."),
    "version": ("berth.cli.version:version", "Print the version of this program and of the server."),
}

_EXAMPLES = """\b
Examples:
  berth get runs -A                     what there is
  berth why run/train-7 -n team-a       why it waits
  berth score -f run.yaml               where it would go, before it exists
\b
The server: --server, BERTH_SERVER, or a context of ~/.config/berth/config.yaml;
without one: --cluster kubernetes reads the cluster of your kubeconfig.
`berth get --help` shows all options, docs/reference/cli.md the file.
"""

main = LazyGroup(
    name="berth",
    verbs=VERBS,
    help="Ask where Runs and Pods would go, why they wait, and place them.",
    epilog=_EXAMPLES,
    context_settings={"help_option_names": ["-h", "--help"]},
)
