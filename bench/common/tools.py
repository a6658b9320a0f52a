"""Installs current versions of other programs from conda-forge, and describes the processor."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from bench.report import CannotMeasure
from tests.support.programs.daemon import ROOT


def conda_program(name: str) -> str:
    """Return the path of a program, which the first call installs into ``.cache/bench``."""
    prefix = ROOT / ".cache" / "bench" / name
    if not (program := prefix / "bin" / name).exists():
        if shutil.which("micromamba") is None:
            raise CannotMeasure(f"installing {name} needs micromamba")
        options = ("--quiet", "--yes", f"--prefix={prefix}", "--channel=conda-forge")
        subprocess.run(["micromamba", "create", *options, name], check=True, capture_output=True)
    return str(program)


def restic_versions() -> dict[str, str]:
    """Return restic's version, and whether the CPU accelerates the SHA-256 that restic uses."""
    has_sha = not {"sha_ni", "sha2"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())
    return {
        "restic": subprocess.check_output([conda_program("restic"), "version"], text=True).strip(),
        "sha_instructions": "yes" if has_sha else "no",
    }
