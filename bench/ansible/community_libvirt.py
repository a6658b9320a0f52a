"""Extracts the community.libvirt collection from the `ansible` wheel and caches it in .cache."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from bench.report import CannotMeasure
from tests.support.programs.daemon import ROOT

ANSIBLE_VERSION = "12.3.0"  # the newest for Python 3.11
_PATH_IN_WHEEL = "ansible_collections/community/libvirt/"


def fetch() -> tuple[Path, str]:
    """Return a collections path that contains the collection, and its version.

    :raises CannotMeasure: if pip fails.
    """
    path = ROOT / ".cache" / f"community-libvirt-from-{ANSIBLE_VERSION}"
    if not path.exists():
        path.parent.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
            _download_and_unpack(Path(scratch)).rename(path)
    manifest = json.loads((path / _PATH_IN_WHEEL / "MANIFEST.json").read_text())
    return path, manifest["collection_info"]["version"]


def _download_and_unpack(scratch: Path) -> Path:
    command = [sys.executable, "-m", "pip", "download", "--no-deps", "--only-binary=:all:"]
    command += ["--dest", str(scratch), f"ansible=={ANSIBLE_VERSION}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CannotMeasure(f"pip cannot download ansible {ANSIBLE_VERSION}: {done.stderr}")
    with zipfile.ZipFile(next(scratch.glob("*.whl"))) as wheel:
        for name in wheel.namelist():
            if name.startswith(_PATH_IN_WHEEL):
                wheel.extract(name, scratch / "unpacked")
    return scratch / "unpacked"
