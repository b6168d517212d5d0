"""`berth explain`, `filter` and `score`: show how the plugins judge the candidates of one item.

- `command`: the verb `explain`.
- `reads`: the verbs `filter` and `score`.
- `one_item`: makes the calls of all three verbs.
- `matrices`: lays out the plugin results of `explain`.
"""
