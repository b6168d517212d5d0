"""Reads the options and arguments that several verbs share.

- `options`: declares the shared options.
- `inputs`: reads the files of -f.
- `manifests`: decides which call can answer for the manifests.
- `lookup`: finds the kind of a bare name, and UIDs.
- `group_lookup`: finds the group that a name means.
"""
