"""Validates user-data with Debian's cloud-init.

The package is unpacked but never installed, so that it cannot configure the host.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

PACKAGES = ("cloud-init", "python3-configobj", "python3-json-pointer", "python3-jsonpatch")
"""cloud-init's other dependencies are in the development environment."""

# Runs cloud-init's own code to merge the cloud-config and extract scripts, then its schema check.
_READ_SCRIPT = """
import json, pathlib, sys, types
import yaml
from cloudinit import handlers, helpers, user_data
from cloudinit.config import schema
from cloudinit.handlers.cloud_config import CloudConfigPartHandler
from cloudinit.handlers.shell_script import ShellScriptPartHandler

home = pathlib.Path(sys.argv[1])
source = types.SimpleNamespace(get_instance_id=lambda: "vm")
paths = helpers.Paths({"cloud_dir": str(home), "run_dir": str(home)}, source)
takers = [CloudConfigPartHandler(paths), ShellScriptPartHandler(paths)]
known = helpers.ContentHandlers()
for one in takers:
    known.register(one)
    handlers.call_begin(one, None, "always")
message = user_data.UserDataProcessor(paths).process(sys.stdin.buffer.read())
data = {"handlers": known, "data": None, "excluded": [], "frequency": "once-per-instance"}
handlers.walk(message, handlers.walker_callback, data)
for one in takers:
    handlers.call_end(one, None, "always")
config = yaml.safe_load(pathlib.Path(paths.get_ipath("cloud_config")).read_bytes())
schema.validate_cloudconfig_schema(config, schema.get_schema(), strict=True)
scripts = [file.read_text("utf-8") for file in sorted(home.glob("instance/scripts/*"))]
json.dump({"config": config, "scripts": scripts}, sys.stdout)
"""


def unpack(directory: Path) -> Path:
    """Download and unpack the packages for this host's Debian. Return their module directory."""
    subprocess.run(["apt-get", "download", "-qq", *PACKAGES], cwd=directory, check=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", package, directory], check=True)
    return directory / "usr/lib/python3/dist-packages"


def read(modules: Path, text: str, home: Path) -> dict[str, Any]:
    """Return the `config` and `scripts` that cloud-init derives from user-data.

    :raises ValueError: if the schema check rejects the config.
    """
    done = subprocess.run(
        [sys.executable, "-c", _READ_SCRIPT, home],
        input=text.encode(),
        env={"PYTHONPATH": str(modules)},
        capture_output=True,
        check=False,
    )
    if done.returncode:
        raise ValueError(done.stderr.decode())
    found: dict[str, Any] = json.loads(done.stdout)
    return found
