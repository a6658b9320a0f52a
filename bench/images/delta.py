"""Delta transfer of a new Debian image version, compared with casync, zsync and rsync.

The receiver has the image from before a package upgrade, as raw, qcow2 or compressed qcow2. casync,
zsync, rsync and two Blixard image movers each transfer the new version over a 100 Mbit/s link.
Bytes are all traffic on the link, in both directions.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

from bench.images import debian_images
from bench.images.delta_transfers import BANDWIDTH
from bench.report import CannotMeasure, Progress, Report, Target

CACHE_DIR = Path(".cache/bench")
BASELINES = ("casync", "zsync", "rsync")


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark. The images are cached in `CACHE_DIR`."""
    for program in (*BASELINES, "unshare", "tc"):
        if shutil.which(program) is None:
            raise CannotMeasure(
                f"{program} is not installed: apt-get install {' '.join(BASELINES)}"
            )
    # The path must be absolute, because the movers have their own working directory.
    directory = CACHE_DIR.absolute() / ("small-debian" if quick else "debian")
    debian_images.build_images(directory, small=quick, progress=progress)
    results: dict[str, dict[str, dict[str, float]]] = {}
    for form in debian_images.FORMATS:
        progress(f"transferring the new version, {form}")
        results[form] = _run_comparison(directory, form)
    return Report(
        name="delta",
        runs=1,
        versions={program: _version(program) for program in BASELINES},
        results={
            "wire": BANDWIDTH,
            **{
                f"{form}_{program}_{figure}": value
                for form, programs in results.items()
                for program, figures in programs.items()
                for figure, value in figures.items()
            },
        },
        targets=tuple(
            Target(
                what=f"{form}: MB transferred, compared with the best of {', '.join(BASELINES)}",
                value=results[form]["blixard"]["mb"],
                op="<=",
                target=min(
                    results[form][peer]["mb"] for peer in BASELINES if peer in results[form]
                ),
            )
            for form in results
        ),
    )


def _run_comparison(directory: Path, form: str) -> dict[str, dict[str, float]]:
    done = subprocess.run(
        ["unshare", "--net", sys.executable, "-m", "bench.images.delta_transfers",
         str(directory), form],
        stdout=subprocess.PIPE, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        raise CannotMeasure(f"the comparison with {form} images failed, see above")
    found: dict[str, dict[str, float]] = json.loads(done.stdout.splitlines()[-1])
    return found


def _version(program: str) -> str:
    option = "-V" if program == "zsync" else "--version"
    done = subprocess.run([program, option], capture_output=True, text=True, check=False)
    return (done.stdout or done.stderr).splitlines()[0]
