"""Describes a release in a software bill of materials (SBOM), in the format CycloneDX 1.6."""

from __future__ import annotations

import hashlib
import json
import zipfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any
from urllib.parse import quote

from scripts.release.wheels import Wheel
from scripts.web.libraries import MANIFEST, VENDOR


def describe(
    project: Wheel, dependencies: Mapping[str, Sequence[Wheel]], built_at: datetime
) -> dict[str, Any]:
    """Return an SBOM with one component for each wheel file and each library of the web UI.

    :param dependencies: the wheels for each Python version.
    """
    wheels: dict[str, Wheel] = {}
    properties = defaultdict(list)
    for python, found in dependencies.items():
        for wheel in found:
            wheels[wheel.path.name] = wheel
            properties[wheel.path.name].append({"name": "blixard:python", "value": python})
    components = [
        {
            **_describe_wheel(wheel, "library"),
            "purl": f"pkg:pypi/{wheel.name}@{quote(str(wheel.version))}",
            "properties": properties[file_name],
        }
        for file_name, wheel in sorted(wheels.items())
    ]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": built_at.isoformat(),
            "component": _describe_wheel(project, "application"),
        },
        "components": components + _describe_web_libraries(project),
    }


def _describe_wheel(wheel: Wheel, kind: str) -> dict[str, Any]:
    digest = hashlib.sha256(wheel.path.read_bytes()).hexdigest()
    return {
        "type": kind,
        "bom-ref": wheel.path.name,
        "name": wheel.name,
        "version": str(wheel.version),
        "hashes": [{"alg": "SHA-256", "content": digest}],
        "licenses": _licenses(wheel),
    }


def _licenses(wheel: Wheel) -> list[dict[str, Any]]:
    if expression := wheel.metadata["License-Expression"]:
        return [{"expression": expression}]
    names = [
        classifier.rpartition(" :: ")[2]
        for classifier in wheel.metadata.get_all("Classifier", [])
        if classifier.startswith("License :: ")
    ]
    # The field License holds either a name or the complete text of the licence.
    lines = wheel.metadata.get("License", "").strip().splitlines()
    if len(lines) == 1 or not names:
        names = lines[:1]
    return [{"license": {"name": name}} for name in names]


def _describe_web_libraries(project: Wheel) -> list[dict[str, Any]]:
    with zipfile.ZipFile(project.path) as archive:
        libraries = json.loads(archive.read(f"{VENDOR}/{MANIFEST}"))["packages"]
    return [
        {
            "type": "library",
            "bom-ref": name,
            "name": name,
            "version": library["version"],
            "purl": f"pkg:npm/{quote(name)}@{library['version']}",
            "licenses": [{"expression": library["license"]}],
        }
        for name, library in libraries.items()
    ]
