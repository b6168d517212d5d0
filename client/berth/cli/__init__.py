"""The `berth` command. Its verbs call a server through the SDK.

A verb's module is imported only when the verb runs, and gRPC only when a server is called. This keeps help, completion
and the linter fast.
"""

try:
    import click

    from berth.cli.lazy import LazyGroup
except ModuleNotFoundError:
    # pip installs the `berth` script even without the `cli` extra.
    raise SystemExit("error: the berth command needs the cli extra: pip install 'berth-scheduler[cli]'") from None

VERBS = {
    "get": ("berth.cli.get:get", "List Runs, Pods, groups, candidates, reservations or the queue."),
    "describe": ("berth.cli.describe:describe", "Show the details of a Run, Pod, group, Runtime Pod or Node."),
    "why": ("berth.cli.why:why", "Show why Pods, Runs or groups are pending, and what would help."),
    "explain": ("berth.cli.explain:explain", "Show each plugin's result for each Node or Runtime Pod."),
    "simulate": ("berth.cli.simulate:simulate", "Test what would fit in the cluster, or in a changed copy of it."),
    "preempt": ("berth.cli.preempt:preempt", "Show which Pods would be evicted so that a Pod or group fits."),
    "filter": ("berth.cli.reads:filter_", "Show where a Run or Pod fits, and why it does not fit elsewhere."),
    "score": ("berth.cli.reads:score", "Rank the Nodes or Runtime Pods for a Pod or Run."),
    "plan": ("berth.cli.plan:plan", "Choose where Runs, Pods or a group go, and reserve the capacity."),
    "reserve": ("berth.cli.writes:reserve", "Reserve capacity for a Run, Pod or group."),
    "release": ("berth.cli.writes:release", "Release a reservation."),
    "bind": ("berth.cli.writes:bind", "Assign a Run, Pod or group to Runtime Pods or Nodes."),
    "top": ("berth.cli.top:top", "Show resource use, the queue and decisions on a live screen."),
    "ui": ("berth.cli.ui:ui", "Show the cluster, what waits and why in a browser."),
    "watch": ("berth.cli.watch:watch", "Print placement decisions as they are made."),
    "dump": ("berth.cli.dumps:dump", "Save the server's whole state to a file."),
    "replay": ("berth.cli.dumps:replay", "Replay the decisions in a dump, and show any differences."),
    "doctor": ("berth.cli.doctor:doctor", "Check the connection, the server and your rights."),
    "workload": ("berth.cli.workload:workload", "Check manifests of Pod groups, without a server."),
    "demo": ("berth.cli.demo:demo", "Serve an example cluster to try the other commands on."),
    "completion": ("berth.cli.completion:completion", "Print a shell completion script."),
    "version": ("berth.cli.version:version", "Print the version of this program and of the server."),
}

_EXAMPLES = """\b
Examples:
  berth why -A                          show why anything is Pending
  berth get runs -A                     list all Runs
  berth why run/train-7 -n team-a       show why a Run is pending
  berth score -f run.yaml               show where a new Run would go

\b
An item is a Run or a Pod. A candidate is where an item can go: a Runtime
Pod for a Run, a Node for a Pod.

\b
Choose the server with --server, BERTH_SERVER, or a context in
~/.config/berth/config.yaml (see docs/reference/cli.md). To read the cluster
of your kubeconfig without a server, use --cluster kubernetes.
"""

main = LazyGroup(
    name="berth",
    verbs=VERBS,
    help="Inspect and control the placement of Runs and Pods.",
    epilog=_EXAMPLES,
    context_settings={"help_option_names": ["-h", "--help"]},
)
click.version_option(package_name="berth-scheduler")(main)
