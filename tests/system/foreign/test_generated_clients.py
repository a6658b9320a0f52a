"""Runs the programs in docs/examples with clients generated from the daemon's OpenAPI document.

Each program lists the commands that run it in its first lines.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT
from tests.system.foreign.conftest import TOOLS, Run

pytestmark = pytest.mark.long

SIZE = 5 * 2**30
"""Too large for a 32-bit integer."""
PRINTED = f"""\
shared example:1, a disk of {SIZE} bytes
uploaded example:2
web1 running
the console has output
web1 stopped
not_found, name: there is no VM web1
"""


@pytest.mark.parametrize("name", ["vm.py", "vm_httpx.py", "vm.ts", "vm.go"])
def test_example_prints_the_expected_output(
    name: str, run: Run, signed_in: dict[str, str], tmp_path: Path
) -> None:
    program = Path(shutil.copy(ROOT / "docs" / "examples" / name, tmp_path))
    (tmp_path / "node_modules").symlink_to(TOOLS / "npm" / "node_modules")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    run(f"qemu-img create -q -f qcow2 disk.qcow2 {SIZE}")
    run(
        'curl -fsS --compressed --cacert "$BLIXARD_CA_FILE" --oauth2-bearer "$BLIXARD_TOKEN" '
        '-O "$BLIXARD_ENDPOINT/openapi.json"',
        **signed_in,
    )
    text = program.read_text().replace("\\\n", "")
    commands = re.findall(r"^(?://)?\s+\$ (.+)$", text, re.MULTILINE)
    printed = [run(command, **signed_in, DISK=str(tmp_path / "disk.qcow2")) for command in commands]
    assert printed[-1] == PRINTED
