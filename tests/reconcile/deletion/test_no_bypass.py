"""No code deletes or overwrites guest data without asking the deletion gate.

The test reads the source. A function that makes a destructive call must ask the gate first, or be
listed in `destructive_code.py` with the reason why it need not.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

import blixard
from tests.reconcile.deletion.destructive_code import EXEMPT, GATE_CALLS, MECHANISMS, OPERATIONS

ROOT = Path(blixard.__file__).parent
PACKAGES = ("hypervisor", "reconcile", "replication", "services", "daemon/vm")
_NOT_STORAGE = re.compile(
    r"hypervisor/((libvirt/)?(networks|security_groups|qga|ceph)/|libvirt/backend$)"
)
_PRIMITIVE = re.compile(
    r"(.*\.)?(unlink|rmtree|rename)|os\.(remove|replace|f?truncate)|shutil\.move"
)
_NOT_DATA = re.compile(r".*(note|socket|socket_path|marker|scratch|partial|temporary)\.\w+")
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def references(function: _Function) -> Iterator[tuple[int, str]]:
    """Yield the line and the last two components of each name, which `partial` may call later."""
    for node in ast.walk(function):
        if isinstance(node, ast.Name):
            yield node.lineno, node.id
        elif isinstance(node, ast.Attribute):
            owner = getattr(node.value, "attr", getattr(node.value, "id", ""))
            yield node.lineno, f"{owner.lstrip('_')}.{node.attr}"


def is_destructive(name: str, module: str) -> bool:
    if _PRIMITIVE.fullmatch(name):
        return "." in name and name != "backend.rename" and not _NOT_DATA.fullmatch(name)
    is_rbd_removal = "/rbd" in module and name.endswith(".remove")
    return is_rbd_removal or not OPERATIONS.isdisjoint({name, name.rpartition(".")[2]})


def first_gate_line(function: _Function) -> float:
    lines = (line for line, name in references(function) if name in GATE_CALLS)
    return min(lines, default=float("inf"))


def functions(source: str) -> Iterator[_Function]:
    for node in ast.parse(source).body:
        members = node.body if isinstance(node, ast.ClassDef) else [node]
        yield from (member for member in members if isinstance(member, _Function))


def bypasses(function: _Function, module: str = "") -> bool:
    lines = [line for line, name in references(function) if is_destructive(name, module)]
    return bool(lines) and min(lines) < first_gate_line(function)


@cache
def all_functions() -> list[tuple[str, _Function]]:
    paths = [
        ROOT / "images/store.py",
        *(p for name in PACKAGES for p in (ROOT / name).rglob("*.py")),
    ]
    return [
        (module, function)
        for path in paths
        if not _NOT_STORAGE.match(module := str(path.relative_to(ROOT).with_suffix("")))
        for function in functions(path.read_text())
    ]


def test_each_destructive_call_follows_the_gate_or_has_a_reason() -> None:
    found = {
        f"{module}:{function.name}"
        for module, function in all_functions()
        if function.name not in OPERATIONS and bypasses(function, module)
    }
    rows = (row.split(":") for row in " ".join((*MECHANISMS.values(), *EXEMPT.values())).split())
    listed = {f"{module}:{name}" for module, names in rows for name in names.split(",")}
    assert sorted(found - listed) == [], "call DeletionGate.admit first"
    assert sorted(listed - found) == [], "remove these from destructive_code.py"


def test_tables_refer_to_code_that_asks_the_gate() -> None:
    asking = {
        f.name for _, f in all_functions() if f.name in GATE_CALLS and first_gate_line(f) < 1e9
    }
    assert asking == GATE_CALLS - {"gate.admit"}
    assert MECHANISMS.keys() <= OPERATIONS


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("files.disk.unlink()", True),
        ("await in_thread(partial(shutil.rmtree, path))", True),
        ("await ports.backend.undefine(uuid)\n await ports.gate.admit(data)", True),
        ("await self._gate.admit(data)\n await ports.backend.undefine(uuid)", False),
        ("files.merge_note.unlink()", False),
    ],
)
def test_planted_bypass_is_found(body: str, is_found: bool) -> None:
    (function,) = functions(f"async def clean_up():\n {body}")
    assert bypasses(function) == is_found
