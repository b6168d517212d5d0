"""The words for a missing driver, which the server, both doctors and the lists share."""

from typing import Final

NO_DRIVER: Final = "NoDriver"
DRIVER_IS_MISSING: Final = "no driver takes work from the queue"
DRIVER_REMEDY: Final = "Start the driver, or read its log. With the chart, it is the Deployment berth-driver."
NO_DRIVER_NOTE: Final = f"Nothing is placed, because {DRIVER_IS_MISSING}. {DRIVER_REMEDY}"
