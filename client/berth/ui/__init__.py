"""The read-only web pages of `berth ui`, and the report of `berth explain --html`.

The package builds on the SDK and on the wording of `berth.cli`. The CLI loads it through `berth.cli.ui_extra`.

Serving:

- `server`: the listener and the routes.
- `responses`: the frame around each page, and the error pages.
- `browser_check`: admits only the user's own browser.
- `source`: the client from which pages read, with a cache.
- `labels`: the cached labels of Nodes.
- `pages`: one module for each page.

Showing:

- `cluster_map`: lays out Nodes or Runtime Pods as a map.
- `outline`: turns the CLI's lines into headings and lists.
- `item_answer`: the explanation of one Pod or Run, for its page and for the report.
- `rendering`: renders the Jinja files in `templates/`. `static/` has the style sheet, the script and the icon.
- `report`: the self-contained file of `berth explain --html`.
"""
