"""Builds small Debian packages, and their entries in a repository's index."""

from __future__ import annotations

import hashlib
import subprocess
from collections.abc import Mapping
from pathlib import Path


def build_package(
    directory: Path, name: str, version: int, postinst: str = "true", files: Mapping[str, str] = {}
) -> Path:
    """Build a package in `directory`. `files` maps absolute paths to their contents."""
    tree = directory / f"{name}_{version}"
    control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nDescription: for tests\n"
    control += "Maintainer: Blixard contributors <blixard@localhost>\n"
    scripts = {"/DEBIAN/control": control, "/DEBIAN/postinst": f"#!/bin/sh\n{postinst}\n"}
    for path, text in {**scripts, **files}.items():
        file = tree / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    for path in ("DEBIAN", "DEBIAN/postinst"):
        (tree / path).chmod(0o755)
    subprocess.run(["dpkg-deb", "--build", tree], check=True, capture_output=True)
    return directory / f"{tree.name}.deb"


def index_entry(package: Path) -> str:
    """Return the paragraph for a file `Packages` in the package's directory."""
    fields = subprocess.check_output(["dpkg-deb", "--field", package], text=True)
    content = package.read_bytes()
    digest = hashlib.sha256(content).hexdigest()
    return f"{fields}Filename: ./{package.name}\nSize: {len(content)}\nSHA256: {digest}\n\n"
