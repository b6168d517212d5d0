"""The reservations page: what is reserved where, for whom, and for how long."""

from typing import Final

from berth import listing
from berth.cli.get import columns
from berth.ui.pages.page import Page, Query, first
from berth.ui.source import Source

_MAX_ROWS: Final = 1000
# The functions that format the cells of `berth get reservations`, by the header of the column.
_CELLS: Final = {column.head: column.cell for column in columns.RESERVATIONS}


async def show(source: Source, query: Query) -> Page:
    """Show the reservations of a `namespace`, oldest first."""
    namespace = query["namespace"]
    reading = await source.read(
        ("reservations", namespace), lambda: first(listing.reservations(source.client, namespace=namespace), _MAX_ROWS)
    )
    values = {"reservations": reading.value, "most": _MAX_ROWS, "cells": _CELLS}
    return Page("reservations.html", "Reservations", values, reading)
