"""Custom plugins: those that users write against `berth.plugins`, adapted to the engine's extension points.

A plugin declares in its `Reads` which values of an item and of a candidate it reads. Berth shows it only those values,
and so can cache its answers by them. In reading order:

- `loading`: finds, imports and validates the plugins that a profile names.
- `adapters`: presents a plugin to the engine as a Filter, a Score or a queue order.
- `views`: extracts the declared values, and builds the objects that a plugin sees.
- `calls`: runs a plugin's code, and checks what it returns.
- `answers`: caches the results.
"""
