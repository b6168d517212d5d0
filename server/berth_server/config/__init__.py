"""The server's configuration file, environment variables and flags, loaded and validated once.

`Settings` are the flags; most can also come from a variable or from the file. The `Config` is what only the file has,
such as the profiles.

Settings:

- `resolve`: the entry point. It combines all sources, and rejects contradictions.
- `settings`, `drive`: the flags of `serve` and of `drive`.
- `options`: derives a flag, a variable and a key from one declaration.
- `addresses`: parses listen addresses.

The configuration file:

- `loading`: reads Berth's file, and that of kube-scheduler.
- `file`: the `Config`, which is the result.
- `file_schema`, `file_parser`: the layout of Berth's file, and its parser.
- `kinds`, `groups`, `queue`, `preemption`, `reservations`: one section each.
- `values`: the types that the sections share.
- `scheduler_file`, `scheduler_profile`: translate a KubeSchedulerConfiguration into profiles.
- `kube_profile`: the schema of such a profile, and which plugins kube-scheduler would run for it.
- `kube_profile_checks`: finds the errors in such a profile, and the parts that have no effect in Berth.
- `strict_yaml`: the YAML loader.
- `faults`: `ConfigError`.
"""
