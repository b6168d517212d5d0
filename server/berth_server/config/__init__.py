"""The server's configuration file, environment variables and flags, loaded and validated once.

*Settings* are the flags; most can also come from a variable or from the file. The *Config* is what only the file has,
such as the profiles.

Settings:

- `resolve`: the entry point. It combines all sources, and rejects contradictions.
- `settings`, `drive`: the flags of `serve` and of `drive`.
- `options`: derives a flag, a variable and a key from one declaration.
- `addresses`: parses listen addresses.

The configuration file:

- `loading`: reads Berth's file, and that of kube-scheduler.
- `file`: the schema of Berth's file, and its parser.
- `kinds`, `groups`, `queue`, `preemption`, `reservations`: one section each.
- `values`: the types that the sections share.
- `scheduler_file`, `scheduler_profile`: translate a KubeSchedulerConfiguration into profiles.
- `strict_yaml`: the YAML loader.
- `faults`: `ConfigError`.
"""
