"""What is known about each Site for one set of requests: the result of the search, and how far the warm-up has got.

`site_map` numbers the Sites, and keeps one `SiteResults` for each set of requests. Two modules write into the arrays,
at the number of a Site:

- `site_search` writes `codes` and `scores` after it has searched the Site.
- `warm_up` writes `warmth`. Evaluating selectors on many devices would block the event loop, and a search cannot pause.
  So that module evaluates them beforehand in short steps, which fills the devices' caches.
"""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.frozen import Frozen

UNKNOWN: Final = -1
"""The filter code of a Site that has no cached result."""

NEW_SITE: Final = -1
"""The earlier number of a Site that did not exist before. As an index, it selects the last entry of an array."""

# The values of `SiteResults.warmth`: on which devices of a Site the selectors have been evaluated.
COLD = 0
"""On no device."""
FIRST_FREE = 1
"""On the first free devices, which are all that the search is likely to look at."""
ALL_DEVICES = 2
"""On every device, so that no allocation makes the Site cold again."""


class SiteResults(Frozen):
    """The cached search results of one set of requests. Each array has one entry for each Site."""

    codes: NDArray[np.int8]
    """0 if the claims can be allocated, a DeviceReason if they cannot, or UNKNOWN."""
    scores: NDArray[np.int64]
    """The score of the allocation that the search found. Earlier entries of prioritized lists score higher."""
    warmth: NDArray[np.int8]
    """COLD, FIRST_FREE or ALL_DEVICES."""

    @classmethod
    def unknown(cls, site_count: int) -> "SiteResults":
        """Return the results before any search."""
        return cls(
            codes=np.full(site_count, UNKNOWN, np.int8),
            scores=np.zeros(site_count, np.int64),
            warmth=np.full(site_count, COLD, np.int8),
        )

    def renumbered(self, old_numbers: list[int]) -> "SiteResults":
        """Return the results for a rebuilt list of Sites, given each Site's earlier number or NEW_SITE."""
        # Append the values of a new Site, so that the index NEW_SITE selects them.
        codes = np.append(self.codes, np.int8(UNKNOWN))
        scores = np.append(self.scores, 0)
        warmth = np.append(self.warmth, np.int8(COLD))
        return SiteResults(codes[old_numbers], scores[old_numbers], warmth[old_numbers])

    def outdate(self, numbers: list[int]) -> None:
        """Forget the results of these Sites, because one of their devices was allocated or freed."""
        self.codes[numbers] = UNKNOWN
        # Other devices may be the first free ones now. This bit mask turns FIRST_FREE (1) into COLD (0), and leaves
        # ALL_DEVICES (2) as it is.
        self.warmth[numbers] &= ALL_DEVICES
