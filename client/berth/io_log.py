"""The log of files, requests and calls, for `berth -v` and the server's level `debug`.

A line may have a path, an address or a name. It must not have a header, a body, a file's content or a command's
arguments. Log a path only once it has been opened, because people paste a token in place of its path.
"""

import logging
from typing import Final

IO_LOG: Final = logging.getLogger("berth.io")
