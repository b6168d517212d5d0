"""The kinds of items, one folder each with the same layout. Kinds do not import each other; only `app` imports them."""
