"""The read-only web pages of `berth ui`, and the report of `berth explain --html`.

The package builds on the SDK and on the wording of `berth.cli`. The CLI loads it through `berth.cli.ui_extra`.
"""
