"""Builds the files of a release. scripts/build-release installs the tools and runs this package."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
COLLECTION = ROOT / "ansible_collections/blixard/core"


class ReleaseError(Exception):
    """The checkout cannot be released."""
