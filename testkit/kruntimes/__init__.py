"""A played kruntimes, as of its commit 4ffa13f. The same code runs on the virtual clock and on a real API server.

    kruntimes = Kruntimes(EmbeddedApi(harness.api, harness.clock))
    await kruntimes.create(workflow_run("ci", build=job(10, 20)))
    await kruntimes.step()

The steps of `job(10, 20)` pass a file on, so a step on the wrong Pod fails, and `journal.missed_files` names it.
`journal.interrupted` has the Runs whose Pod went.

It plays kruntimes' defects too, and knows nothing of Berth's decisions. No container runs: runtimed interprets a few
shell commands. These behaviours are played:

- runtimed: It claims a Run if it has a slot, and otherwise tries each second without checking that the Run is still its
  own. A failed attempt is repeated on the same Pod. A session needs an empty Pod. Sessions and functions get a
  finalizer, by a write that the CRD refuses unless their durations are spelled as Go spells them.
- The reaper: Every 30 s it fails the started Runs of dead Pods, or returns them to Pending if they have attempts left.
  It ignores Scheduled Runs.
- Workflows: The status lists all steps, and each job gets a workspace, before the first Run is created. A step is a Run
  with a hashed name, which is created a moment after the step before it has succeeded. So Berth sees the free slot
  first. An Action has a Run for each of its steps, and a job that calls a Workflow gets a WorkflowRun of its own. After
  a cancellation, a job that was between two steps stays Running. A step whose Run is deleted before the controller has
  seen its end is never repeated, so its Workflow hangs. A bad expression fails a step that has no Run, and a bad output
  fails a job whose steps have all succeeded.
- Workspaces: A hash picks among the ready Pods. A workspace is Lost for good when its Pod is deleted, which fails
  nothing. A Pod that has only ended keeps its workspaces.
- Each controller has a queue of its own, with its own `lag`.
- Runtimes: Each has a Deployment.

The modules:

- `played`: joins the programs of one namespace, and is what a test holds.
- `manifests`: builds the objects that a user creates.
- `runtimed`: claims and executes the Runs of one Runtime Pod. `scripts` interprets their commands.
- `reaper`, `runtimes`, `workspaces`, `workflows`: the controllers of kruntimes.
- `scheduler`: its own scheduler, which only the tests of a switch and the benchmark of days start.
- `statuses`: the statuses that runtimed and the reaper write.
- `controller`: the cache and the work queue on which all of them run.
- `embedded_api`, `real_api`: the two API servers.
- `kubelets`: starts and stops Runtime Pods on a real API server that has no Nodes.
- `virtual`: runs Berth and kruntimes side by side on the virtual clock. `virtual_guard` adds the real guard.
- `stories`: plays Workflows under random faults.
"""
