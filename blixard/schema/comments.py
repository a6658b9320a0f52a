"""Extracts the comment above each rpc line in the .proto files."""

from __future__ import annotations

import re
from functools import cache
from importlib import resources

_SERVICE = re.compile(r"service (\w+) \{")
_RPC = re.compile(r"rpc (\w+)\(")
_COMMENT = "//"


@cache
def method_comments() -> dict[str, str]:
    """Return one-line comments by ``Service/Method``, omitting methods without a comment."""
    folder = resources.files("blixard.schema").joinpath("proto", "blixard", "v1")
    files = sorted((file for file in folder.iterdir()), key=lambda file: file.name)
    return {
        key: text
        for file in files
        if file.name.endswith(".proto")
        for key, text in parse(file.read_text(encoding="utf-8")).items()
    }


def parse(source: str) -> dict[str, str]:
    """Return the method comments in the source of one .proto file."""
    comments: dict[str, str] = {}
    service, pending = "", []
    for line in map(str.strip, source.splitlines()):
        if line.startswith(_COMMENT):
            pending.append(line.removeprefix(_COMMENT).strip())
            continue
        if opening := _SERVICE.match(line):
            service = opening[1]
        elif (rpc := _RPC.match(line)) and pending:
            comments[f"{service}/{rpc[1]}"] = " ".join(pending)
        pending = []
    return comments
