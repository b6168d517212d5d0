"""The seed from which all random tests of one run draw."""

import os
import secrets

SEED_VARIABLE = "BERTH_SEED"
DEFAULT_SEED = 1


def base_seed() -> int:
    """Return the seed of this run: BERTH_SEED, else a fixed one. `random` draws one, which child processes inherit."""
    if os.environ.get(SEED_VARIABLE) == "random":
        os.environ[SEED_VARIABLE] = str(secrets.randbits(32))
    return int(os.environ.get(SEED_VARIABLE) or DEFAULT_SEED)
