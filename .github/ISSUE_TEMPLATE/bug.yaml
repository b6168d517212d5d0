name: Bug
description: Berth did something wrong, or gave a wrong answer. For a vulnerability, see SECURITY.md.
body:
  - type: textarea
    attributes:
      label: What happened, and what did you expect?
      description: Include the commands or calls, and their output.
    validations: {required: true}
  - type: textarea
    attributes:
      label: Versions
      description: The output of `berth version` and `kubectl version`, and your chart values.
      render: text
    validations: {required: true}
  - type: textarea
    attributes:
      label: Doctor
      description: >-
        The output of `berth doctor`. If you run a server, add that of `berth-server doctor`;
        `helm get notes` prints the command.
      render: text
  - type: textarea
    attributes:
      label: A redacted dump
      description: >-
        For a wrong placement or answer, attach the file of `berth dump dump.json`. Do not pass `--no-redact`.
        The dump still has the names of your objects, so read "Redaction" in docs/tasks/decisions.md first.
