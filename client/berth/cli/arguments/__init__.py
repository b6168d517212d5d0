"""Reads the options and arguments that several verbs share.

- `options`: declares the shared options.
- `verbose`: the option -v.
- `inputs`: reads the files of -f.
- `manifests`: decides which call can answer for the manifests.
- `lookup`: finds the kind of a bare name, and UIDs.
"""
