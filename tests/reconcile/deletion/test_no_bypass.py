"""No code deletes or overwrites guest data without asking the deletion gate.

The test reads the source. A function that makes a destructive call must ask the gate first, or be
listed in `destructive_code.py` with the reason why it need not. The source does not show which data
the gate has admitted, so the gate covers only the `OPERATIONS`, and no direct change of a file.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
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
_NOT_DATA = re.compile(
    r".*(note|socket|socket_path|marker|scratch|partial|temporary|_NOTE|_MARKER)"
)
_WRITERS = {
    **dict.fromkeys(("write_private", "write_or_remove", "commit_partial"), 0),
    **dict.fromkeys(("copyfile", "copy2", "copytree", "shutil.copy"), 1),
}
"""The functions that overwrite a file, with the position of the argument that names the file."""
_WRITE_MODE = re.compile(r"'(w[bt+]*|r[bt]?\+[bt]?)'|.*O_(WRONLY|RDWR|TRUNC).*")
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def references(function: _Function) -> Iterator[tuple[int, str]]:
    """Yield the line and the last two components of each name, which `partial` may call later."""
    for node in ast.walk(function):
        if isinstance(node, ast.Name):
            yield node.lineno, node.id
        elif isinstance(node, ast.Attribute):
            yield node.lineno, f"{last_name(node.value).lstrip('_')}.{node.attr}"


def overwritten_path(call: ast.Call, variables: Mapping[str, ast.expr]) -> ast.expr | None:
    """Return the expression for the file whose content the call can replace."""
    callee, arguments = call.func, [*call.args, *(keyword.value for keyword in call.keywords)]
    if last_name(callee) in {"partial", "to_thread"}:
        callee, *arguments = arguments
    name, owner = last_name(callee), getattr(callee, "value", None)
    if (position := _WRITERS.get(name, _WRITERS.get(f"{last_name(owner)}.{name}"))) is not None:
        return arguments[min(position, len(arguments) - 1)]
    if name in {"write_bytes", "write_text"}:
        return owner
    if name == "replace" and owner and len(arguments) == 1:  # `str.replace` has two arguments.
        return arguments[0]
    for position, argument in enumerate(arguments if name == "open" else ()):
        text = ast.unparse(variables.get(last_name(argument), argument))
        creates_file = "O_EXCL" in text or "O_TMPFILE" in text
        if _WRITE_MODE.fullmatch(text) and not creates_file:
            return arguments[0] if position else owner
    return None


def last_name(node: ast.AST | None) -> str:
    return getattr(node, "attr", getattr(node, "id", ""))


def overwrites_data(function: _Function) -> bool:
    nodes = list(ast.walk(function))
    assignments = (node for node in nodes if isinstance(node, ast.Assign))
    variables = {name: each.value for each in assignments if (name := last_name(each.targets[0]))}
    paths = (overwritten_path(node, variables) for node in nodes if isinstance(node, ast.Call))
    return any(not _NOT_DATA.fullmatch(ast.unparse(path)) for path in paths if path)


def removes_data(name: str) -> bool:
    owner = name.rpartition(".")[0]
    is_primitive = _PRIMITIVE.fullmatch(name) and "." in name and name != "backend.rename"
    return bool(is_primitive) and not _NOT_DATA.fullmatch(owner)


def is_operation(name: str, module: str) -> bool:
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
    names = list(references(function))
    simulates_guest = module.startswith("hypervisor/fake/")  # and so writes to disks all the time
    if any(removes_data(name) for _, name in names):
        return True
    if overwrites_data(function) and not simulates_guest:
        return True
    lines = [line for line, name in names if is_operation(name, module)]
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
    assert sorted(found - listed) == [], "call DeletionGate.admit, and then an operation"
    assert sorted(listed - found) == [], "remove these from destructive_code.py"


def test_tables_refer_to_code_that_asks_the_gate() -> None:
    asking = {
        f.name for _, f in all_functions() if f.name in GATE_CALLS and first_gate_line(f) < 1e9
    }
    assert asking == GATE_CALLS - {"gate.admit", "gate.keep"}
    assert MECHANISMS.keys() <= OPERATIONS


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("files.disk.unlink()", True),
        ("await in_thread(partial(shutil.rmtree, path))", True),
        ("await ports.backend.undefine(uuid)\n await ports.gate.admit(data)", True),
        ("await self._gate.admit(data)\n await ports.backend.undefine(uuid)", False),
        ("files.merge_note.unlink()", False),
        ("await self._gate.admit(other_data)\n files.disk.unlink()", True),
        ("await self._gate.admit(other_data)\n files.disk.write_bytes(b'')", True),
        ("draft.replace(files.disk)", True),
        ("await asyncio.to_thread(partial.replace, files.disk)", True),
        ("text.replace('a', 'b')", False),
        ("open(files.disk, 'wb')", True),
        ("files.disk.open(mode='r+b')", True),
        ("files.disk.open('rb')", False),
        ("flags = os.O_WRONLY | os.O_TRUNC\n os.open(files.disk, flags)", True),
        ("os.open(files.disk, os.O_WRONLY | os.O_CREAT | os.O_EXCL)", False),
        ("shutil.copyfile(scratch, files.disk)", True),
        ("shutil.copy(files.disk, scratch)", False),
        ("await in_thread(partial(write_private, files.tpm_state, b''))", True),
        ("write_private(files.merge_note, b'')", False),
    ],
)
def test_planted_bypass_is_found(body: str, is_found: bool) -> None:
    (function,) = functions(f"async def clean_up():\n {body}")
    assert bypasses(function) == is_found
