"""How many seeds the randomised tests try. ``SWEEP=100 ./run test tests/simulation`` tries more."""

import os

IS_LONG = bool(os.environ.get("RAFTKV_LONG"))
"""Whether ``./run test-long`` runs the tests."""
SWEEP = int(os.environ.get("SWEEP", "8" if IS_LONG else "1"))
"""Multiplies the number of seeds in the sweeps."""
CHARM_SEED = int(os.environ.get("CHARM_SEED", "0"))
"""The first seed of the charm's simulations."""
