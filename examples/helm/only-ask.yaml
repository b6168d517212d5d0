# The set-up "Only ask": a server that answers questions about all Pods, and places nothing.
# See docs/tasks/choose-a-setup.md.
kinds:
  pod: {mode: read}
  run: {mode: "off"}
