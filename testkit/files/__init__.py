"""Writes and reads the files that tests need.

- `archives`: packs files as tar and zip archives for the reader of manifests.
- `large_dump`: writes what `kubectl get -o json` prints for a large cluster.
- `loading`: helps to load a cluster from files, and to read the loaded objects.
- `markdown`: reads the links, headings, tables and code blocks of a document.
- `source_files`: lists the product's Python files, for tests of the source itself.
"""
