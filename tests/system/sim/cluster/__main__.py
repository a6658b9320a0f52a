"""Starts the cluster simulation in an interpreter whose sets and maps have a repeatable order."""

from __future__ import annotations

import os
import sys

from tests.system.sim.cluster import ordered_maps

if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    ordered_maps.install()
    from tests.system.sim.cluster.command import main

    sys.exit(main())
