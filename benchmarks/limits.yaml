# One entry a figure, in the order in which the table shows them.
# goal: a ratio that we aim at beyond the limit; shown, never enforced.
# limit: a ratio to another figure of the same run that must hold, or without `of` (for memory, which does not vary) the
# figure itself; `make bench` exits with 1 where one is broken.
- name: decision, cold, 5,000 candidates
  limit: {at_least: 0.10, of: yardstick}
- name: decision, class seen, 5,000 candidates
  limit: {at_least: 2.2, of: "decision, cold, 5,000 candidates"}
- name: decision, class seen, 50,000 candidates
  limit: {at_least: 0.3, of: "decision, class seen, 5,000 candidates"}
- name: decision and reservation, class seen, 5,000 candidates
- name: decision, cold, 5,000 candidates, no common denominator
  limit: {at_least: 0.3, of: "decision, cold, 5,000 candidates"}
- name: decision, preferred affinity, cold, 5,000 candidates
  limit: {at_least: 0.35, of: "decision, cold, 5,000 candidates"}
- name: decision, preferred affinity, class seen, 5,000 candidates
  limit: {at_least: 1.1, of: "decision, preferred affinity, cold, 5,000 candidates"}
- name: Pod decision, cold, 5,000 Nodes
  limit: {at_least: 0.22, of: "decision, cold, 5,000 candidates"}
- name: Pod decision, class seen, 5,000 Nodes
  limit: {at_least: 5, of: "Pod decision, cold, 5,000 Nodes"}
- name: Pod decision and reservation, class seen, 5,000 Nodes
- name: Pod decision, spread over zones, 5,000 Nodes
  limit: {at_least: 0.2, of: "Pod decision, cold, 5,000 Nodes"}
- name: Pod decision, preferred anti-affinity, 5,000 Nodes
  limit: {at_least: 0.2, of: "Pod decision, cold, 5,000 Nodes"}
- name: Pod decision, default spreading, 5,000 Nodes, 2,000 Services
  limit: {at_least: 0.333, of: "Pod decision and reservation, class seen, 5,000 Nodes"}
- name: plugin, filter of labels, class seen
  limit: {at_most: 2}
- name: plugin, filter of use, class seen
  limit: {at_most: 2}
- name: plugin, score of use, class seen
  limit: {at_most: 2}
- name: plugin, array score of use, class seen
- name: plugin, filter of use, spread over zones
  limit: {at_most: 2}
- name: plugin, filter of labels, new class
- name: plugin, score of use, new class
- name: plugin, array score of use, new class
- name: gang of 1,000, 50 racks that all take it
  limit: {at_least: 0.002, of: yardstick}
- name: gang of 1,000, 50 racks, none of which takes it
  limit: {at_least: 0.004, of: yardstick}
- name: gang of 500 in five shapes, 50 racks
  limit: {at_least: 0.0005, of: yardstick}
- name: gang of 500 in five alternating shapes, 50 racks
  limit: {at_least: 0.00025, of: yardstick}
- name: gang of 1,000 Pods, 50 racks
  limit: {at_least: 0.002, of: yardstick}
- name: gang of 500 Pods in five shapes, 50 racks
  limit: {at_least: 0.0005, of: yardstick}
- name: gang of 500 Pods in five alternating shapes, 50 racks
  limit: {at_least: 0.00012, of: yardstick}
- name: longest step, gang of 1,000
  limit: {at_least: 0.0006, of: yardstick}
- name: longest step, gang of 10,000
  # A group's conditions and the check of its hold each count all members in one step, so it may be three times as long.
  limit: {at_least: 0.0002, of: yardstick}
- name: longest step, gang of 2,000 in five shapes
  limit: {at_least: 0.0006, of: yardstick}
- name: longest step, gang of 100, 5,000 domains
  limit: {at_least: 0.0006, of: yardstick}
- name: longest step, composite of 20 gangs of 100
  limit: {at_least: 0.0006, of: yardstick}
- name: first preview, which builds the index
- name: preview, lone Pod, in cold decisions
  limit: {at_most: 50}
- name: preview, lone Pod that cannot fit, in cold decisions
  limit: {at_most: 50}
- name: preview, lone Pod with anti-affinity, in cold decisions
  limit: {at_most: 50}
- name: preview, gang of 8 in one rack
- name: preview, gang of 16 with anti-affinity
- name: preview, gang of 200
- name: longest step of a preview
  limit: {at_least: 0.0006, of: yardstick}
- name: 1,000 waiting gangs of 20 shapes, share of a core
  limit: {at_most: 0.05}
- name: 1,000 waiting gangs of 1,000 shapes, share of a core
- name: Score, unary, 1 caller, p50
- name: Score, unary, 32 callers
- name: Plan dry run, unary, 1 caller, p50
- name: Plan dry run, unary, 32 callers
- name: Plan with reserve, unary, 1 caller, p50
- name: Plan with reserve, unary, 32 callers
- name: PlanBatch of 64, plans
  limit: {at_least: 2.0, of: "Plan with reserve, unary, 32 callers"}
- name: plans on a stream, 64 a message
  limit: {at_least: 0.28, of: "decision and reservation, class seen, 5,000 candidates"}
- name: plans on a stream, StreamClient, 256 callers
- name: status writes alone, embedded store
- name: driver in process, placements
  limit: {at_least: 0.05, of: "status writes alone, embedded store"}
- name: one placement, with its history
- name: the history of one placement
  limit: {at_most: 0.03, of: "one placement, with its history"}
- name: memory of a full history
  limit: {at_most: 10}
- name: dump of 100,000 waiting Runs
- name: longest step of that dump
  limit: {at_most: 0.02, of: "dump of 100,000 waiting Runs"}
- name: one slot freed, 10 Runs wait for it
- name: one slot freed, 1,000 Runs wait for it
  limit: {at_least: 0.5, of: "one slot freed, 10 Runs wait for it"}
- name: one slot freed, 100,000 Runs wait for it
  limit: {at_least: 0.5, of: "one slot freed, 10 Runs wait for it"}
- name: memory, 100,000 Runs and 10,000 Runtime Pods
  limit: {at_most: 300}
- name: first read of 100,000 Runs and 10,000 Runtime Pods
- name: the same again, 100,000 Runs and 10,000 Runtime Pods
- name: longest step of both, 100,000 Runs and 10,000 Runtime Pods
  limit: {at_most: 0.01, of: "first read of 100,000 Runs and 10,000 Runtime Pods"}
- name: longest collection while all is replaced, 100,000 Runs and 10,000 Runtime Pods
  limit: {at_most: 0.25, of: "whole heap collected, 100,000 Runs and 10,000 Runtime Pods"}
- name: whole heap collected, 100,000 Runs and 10,000 Runtime Pods
- name: memory, 150,000 Pods on 5,000 Nodes
  limit: {at_most: 600}
- name: first read of 150,000 Pods on 5,000 Nodes
- name: the same again, 150,000 Pods on 5,000 Nodes
- name: longest step of both, 150,000 Pods on 5,000 Nodes
  limit: {at_most: 0.005, of: "first read of 150,000 Pods on 5,000 Nodes"}
- name: longest collection while all is replaced, 150,000 Pods on 5,000 Nodes
  limit: {at_most: 0.25, of: "whole heap collected, 150,000 Pods on 5,000 Nodes"}
- name: whole heap collected, 150,000 Pods on 5,000 Nodes
- name: ListRuns, first page of 100,000, longest step
- name: ListPending, first page of 100,000, longest step
- name: ListPending, last page of 100,000, longest step
- name: heartbeats of 10,000 Pods, events a CPU second
  limit: {at_least: 0.2, of: yardstick}
- name: heartbeats of 5,000 Nodes, events a CPU second
  limit: {at_least: 0.1, of: yardstick}
- name: heartbeats of 10,000 Pods every 5 s over HTTPS, share of a core
- name: status writes alone, real API server
- name: driver on a real API server, placements
  limit: {at_least: 0.6, of: "status writes alone, real API server"}
- name: share of the status writes alone
  goal: ">= 90 %"
- name: driver inside the server, real API server
- name: remote driver on the stream, real API server
- name: remote driver, share of the driver inside
  limit: {at_least: 0.7}
- name: one Run until assigned, bare loop, p50
- name: one Run until assigned, bare loop, p99
- name: one Run until assigned, Berth, p50
  limit: {at_most: 1.25, of: "one Run until assigned, bare loop, p50"}
- name: one Run until assigned, Berth, p99
- name: one Run until assigned, added by Berth, p50
- name: driver behind a server that nobody calls, placements
- name: driver beside 32 callers of Score, placements
  limit: {at_least: 0.55, of: "driver behind a server that nobody calls, placements"}
- name: driver beside 32 callers of Score, share of its rate
  goal: ">= 70 %"
- name: 32 callers of Score beside the driver
- name: loop lag of the driver alone, p99
- name: loop lag beside 32 callers of Score, p99
  limit: {at_least: 0.5, of: "loop lag of the driver alone, p99"}
- name: one Pod on an idle queue
- name: one Pod behind a hopeless gang of 64
  limit: {at_most: 5, of: one Pod on an idle queue}
- name: rack gang of 1,000 Runs
- name: rack gang of 1,000 Runs, of a bare loop
  limit: {at_least: 0.6}
- name: lint, 10,000 groups in one YAML file
- name: lint, 10,000 groups in one JSON file
  limit: {at_least: 1.0, of: "lint, 10,000 groups in one YAML file"}
- name: lint, 10,000 files
  limit: {at_least: 0.4, of: "lint, 10,000 groups in one YAML file"}
- name: lint, 1,000 classes and 1,000 groups
  limit: {at_least: 0.6, of: "lint, 10,000 groups in one JSON file"}
- name: Simulate 1, among 100,000 Pods
- name: Simulate 10,000, among 100,000 Pods
  limit: {at_most: 6, of: "Simulate 1, among 100,000 Pods"}
- name: Simulate, longest step
  limit: {at_most: 0.15, of: "Simulate 1, among 100,000 Pods"}
- name: Python, click, gRPC and the messages imported
- name: berth get runs
  limit: {at_least: 0.5, of: "Python, click, gRPC and the messages imported"}
- name: berth --help
  limit: {at_least: 1.5, of: "Python, click, gRPC and the messages imported"}
- name: "large dump, json.load: CPU"
- name: "large dump, json.load: memory"
- name: "large dump, berth why: CPU"
  limit: {at_most: 2, of: "large dump, json.load: CPU"}
- name: "large dump, berth why: memory"
  limit: {at_most: 1, of: "large dump, json.load: memory"}
- name: "large dump, berth why, a tenth: CPU"
  limit: {at_least: 0.0834, of: "large dump, berth why: CPU"}
- name: "large dump, berth why, a tenth: memory"
  limit: {at_least: 0.0834, of: "large dump, berth why: memory"}
- name: "large dump, berth why, YAML: CPU"
- name: "large dump, berth why, YAML: memory"
- name: "policy off: small, median wait"
- name: "policy off: small, longest wait"
- name: "policy off: gang, median wait"
- name: "policy off: gang, longest wait"
- name: "policy off: gangs that never start"
- name: "policy off: utilization"
- name: "policy on: small, median wait"
- name: "policy on: small, longest wait"
- name: "policy on: gang, median wait"
- name: "policy on: gang, longest wait"
- name: "policy on: gangs that never start"
  limit: {at_most: 0}
- name: "policy on: utilization"
- name: "policy on with backfill: small, median wait"
- name: "policy on with backfill: small, longest wait"
- name: "policy on with backfill: gang, median wait"
- name: "policy on with backfill: gang, longest wait"
- name: "policy on with backfill: gangs that never start"
  limit: {at_most: 0}
- name: "policy on with backfill: utilization"
  limit: {at_least: 0.95, of: "policy off: utilization"}
- name: "web page: first map, server CPU"
- name: "web page: map, largest response"
  limit: {at_most: 1000000}
- name: "web page: waiting list, largest response"
  limit: {at_most: 1000000}
- name: "web page: map, server CPU of a refresh"
- name: "web page: open map, share of a server core"
  limit: {at_most: 0.05}
- name: "web page: waiting list, server CPU of a refresh"
- name: "web page: open waiting list, share of a server core"
  limit: {at_most: 0.05}
