"""Builds all files in a temporary directory, so that a failed build leaves no partial release."""

from __future__ import annotations

import hashlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from scripts.release import COLLECTION, ROOT, ReleaseError, deb, sbom, wheels


def build(directory: Path, built_at: datetime) -> str:
    """Fill an empty directory with the release, and return the version."""
    print("building the wheel", flush=True)
    project = wheels.build_project(directory)
    name = f"blixard-{project.version}"

    dependencies = {}
    for constraints in sorted(ROOT.glob("constraints/python*.txt")):
        python = constraints.stem.removeprefix("python")
        print(f"collecting the dependencies for Python {python}", flush=True)
        dependencies[python] = wheels.collect(
            project, python, constraints, cache=ROOT / ".cache/release" / constraints.stem
        )
    all_wheels = [wheel for found in dependencies.values() for wheel in found]
    wheels.write_wheelhouse(directory / f"{name}-wheelhouse.tar", all_wheels, built_at)
    document = sbom.describe(project, dependencies, built_at)
    (directory / f"{name}.cdx.json").write_text(json.dumps(document, indent=2) + "\n")

    print("building the collection", flush=True)
    galaxy = Path(sys.executable).with_name("ansible-galaxy")
    subprocess.run(
        [galaxy, "collection", "build", "--output-path", directory, COLLECTION],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        check=True,
    )

    print("building the Debian package", flush=True)
    deb.build(directory, project, dependencies, built_at)

    checksums = [
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"
        for file in sorted(directory.iterdir())
    ]
    (directory / "SHA256SUMS").write_text("".join(checksums))
    return str(project.version)


def main() -> None:
    """Build the release, and move its files to the directory that the argument names."""
    built_at = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC)
    with tempfile.TemporaryDirectory(prefix="blixard-release-") as staged:
        try:
            version = build(Path(staged), built_at)
        except ReleaseError as error:
            sys.exit(f"build-release: {error}")
        except subprocess.CalledProcessError as error:
            sys.exit(f"build-release: this command failed: {shlex.join(map(str, error.cmd))}")
        output = Path(sys.argv[1]) if sys.argv[1:] else ROOT / "dist" / version
        output.mkdir(parents=True, exist_ok=True)
        for file in sorted(Path(staged).iterdir()):
            print(shutil.move(file, output / file.name))


if __name__ == "__main__":
    main()
