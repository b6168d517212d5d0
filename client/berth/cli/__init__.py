"""The `berth` command. Its verbs call a server through the SDK.

A verb's module is imported only when the verb runs, and gRPC only when a server is called. This keeps help, completion
and the linter fast.

The modules of the verbs, which parse the command line:

- `why`, `explain`, `preempt`, `simulate`: explain a placement, or try one out. `reads` has `filter` and `score`.
- `get`, `describe`, `top`, `watch`: list and follow objects and decisions.
- `plan`: chooses candidates. `writes` has `reserve`, `bind` and `release`, and `groups` does the same for groups.
- `doctor`, `workload`, `dumps`: check the connection, check manifests, and save or replay the server's state.
- `ui`, `demo`, `completion`, `version`: the other verbs. `ui_extra` loads the web pages.

From the command line to a connection:

- `lazy`: finds and imports the verb.
- `options`, `verbose`: the options that verbs share.
- `settings`: reads the configuration file and the environment.
- `target`: chooses between a server, files and the cluster of a kubeconfig.
- `connection_flags`: checks the connection options, and builds the session.
- `session`: opens the client, and runs the calls. `scope` says what must be listed without a server.
- `failures`: the errors and their exit codes.

From arguments to requests:

- `subjects`, `candidate_specs`: parse the arguments of `why` and of `simulate`.
- `inputs`: reads the files of -f. `helm_upgrade` reads a Helm release instead.
- `manifests`: decides which call can answer for the manifests.
- `lookup`: finds the kind of a bare name, and UIDs.

Making the calls:

- `one_item`: for `explain`, `filter` and `score`.
- `explanation`, `group_explanation`: for `why`. `explanation_parts` has what both need.
- `why_objects`, `why_manifests`: decide which calls `why` makes, for objects of the cluster and for -f.
- `plan_batch`: for `plan` of single Pods and Runs.
- `previews`: for previews of preemption.
- `access_checks`: for `doctor`, which tests the user's rights.
- `scenario`: for simulations. `cluster_changes` builds their changes, and `fewest_added` searches for `auto`.
- `verdicts`: reads from a response whether the subject would be placed.

Wording the responses:

- `item_text`, `group_text`: one Pod or Run, and one tree of groups. `status_text` has an item's place in the queue.
- `pending_text`, `cause_text`, `all_clear`: all that is Pending, one cause of that, and the case that nothing is.
- `advice_text`, `report_text`: causes with their remedies, and quotations from other programs.
- `preemption_text`: the victims of a preemption.
- `simulation_text`, `simulation_report`: one result of a simulation, and the report on all results.
- `simulation_sums`, `simulation_summary`: the sums by workload in that report, and its last line.
- `matrices`: the plugin results of `explain`.
- `columns`, `changes`: the tables of `get`, and the rows of `get --watch`.
- `dashboard`: the screen of `top`.
- `findings`, `health_checks`: the result of a check of `doctor`, and the checks of what a server reports.

Printing:

- `lines`: lines with an indentation and a role, which the web pages use too.
- `table`: aligned columns, and text that is safe to print.
- `printing`: JSON, YAML and tables.
- `terminal`: colours and the progress line.
"""

from berth.extras import missing

try:
    import click

    from berth.cli.lazy import LazyGroup
    from berth.cli.verbose import verbose_option
except ModuleNotFoundError:
    # pip installs the `berth` script even without the `cli` extra.
    raise SystemExit(f"error: {missing('berth', 'cli')}") from None

# For each heading of the help, the verbs with their `module:attribute` and their line of help.
_SECTIONS = {
    "Find out why something waits": {
        "why": ("berth.cli.why:why", "Show why Pods, Runs or groups are pending, and what would help."),
        "get": ("berth.cli.get:get", "List Runs, Pods, groups, candidates, reservations or the queue."),
        "describe": ("berth.cli.describe:describe", "Show the details of a Run, Pod, group, Runtime Pod or Node."),
        "simulate": ("berth.cli.simulate:simulate", "Test what would fit in the cluster, or in a changed copy of it."),
        "ui": ("berth.cli.ui:ui", "Show the cluster, what waits and why in a browser."),
        "top": ("berth.cli.top:top", "Show resource use, the queue and decisions on a live screen."),
    },
    "Look closer": {
        "explain": ("berth.cli.explain:explain", "Show each plugin's result for each Node or Runtime Pod."),
        "filter": ("berth.cli.reads:filter_", "Show where a Run or Pod fits, and why it does not fit elsewhere."),
        "score": ("berth.cli.reads:score", "Rank the Nodes or Runtime Pods for a Pod or Run."),
        "preempt": ("berth.cli.preempt:preempt", "Show which Pods would be evicted so that a Pod or group fits."),
        "watch": ("berth.cli.watch:watch", "Print placement decisions as they are made."),
    },
    "Place by hand": {
        "plan": ("berth.cli.plan:plan", "Choose where Runs, Pods or a group go, and reserve the capacity."),
        "reserve": ("berth.cli.writes:reserve", "Reserve capacity for a Run, Pod or group."),
        "bind": ("berth.cli.writes:bind", "Assign a Run, Pod or group to Runtime Pods or Nodes."),
        "release": ("berth.cli.writes:release", "Release a reservation."),
    },
    "Check and debug": {
        "doctor": ("berth.cli.doctor:doctor", "Check the connection, the server and your rights."),
        "workload": ("berth.cli.workload:workload", "Check manifests of Pod groups, without a server."),
        "dump": ("berth.cli.dumps:dump", "Save the server's whole state to a file."),
        "replay": ("berth.cli.dumps:replay", "Replay the decisions in a dump, and show any differences."),
    },
    "Other commands": {
        "demo": ("berth.cli.demo:demo", "Serve an example cluster to try the other commands on."),
        "completion": ("berth.cli.completion:completion", "Print a shell completion script."),
        "version": ("berth.cli.version:version", "Print the version of this program and of the server."),
    },
}
VERBS = {name: verb for verbs in _SECTIONS.values() for name, verb in verbs.items()}

# In the help of click, `\b` keeps the line breaks of the paragraph below it.
_EXAMPLES = """\b
Examples:
  berth why -A                  show why anything is Pending
  berth why pod web-1 -n shop   show why one Pod is, and what would help
  berth simulate -f app.yaml    test whether manifests would fit

\b
An item is a Run or a Pod. A candidate is where an item can go: a Runtime
Pod for a Run, a Node for a Pod.

\b
Where the answers come from:
  -s, --server HOST:PORT    a server; or set BERTH_SERVER, or a --context
  --cluster kubernetes      the cluster of your kubeconfig (kubectl's default)
  --cluster FILE|DIR|-      manifests or a dump; repeat it to merge files
  --kubeconfig FILE         another kubeconfig
  --as USER, --as-group G   read the cluster as this user
  --config FILE             with --cluster: the profiles of a Berth configuration
  --scheduler-config FILE   with --cluster: those of a KubeSchedulerConfiguration
  --timeout TIME            of each call; 10s by default
  -v, --verbose             show each file, request and call; never a credential
"""

main = LazyGroup(
    name="berth",
    sections=_SECTIONS,
    help="Inspect and control the placement of Pods and Runs.",
    epilog=_EXAMPLES,
    context_settings={"help_option_names": ["-h", "--help"]},
)
# These two decorators add --version and -v to `main` in place.
click.version_option(package_name="berth-scheduler")(main)
verbose_option(main)
