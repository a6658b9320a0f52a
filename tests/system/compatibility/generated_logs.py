"""Generates short logs, applies them, and writes each log with its results to standard output.

    generated_logs.py SEED COUNT HISTORY...

Like work.py, this program runs with the package that PYTHONPATH names, so the logs use only the
commands and fields of that version. replay.py reads the output.

A recorded history uses each feature, but rarely two features on the same VM. Each generated log
therefore starts from a snapshot of a history in which records have exchanged fields. The log then
continues that history, mixed with mutated commands from other positions.
"""

from __future__ import annotations

import base64
import enum
import itertools
import pickle
import random
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict, replace
from rpds import HashTrieMap, Queue

from blixard.model.replicated import commands
from blixard.state import apply as rules
from blixard.state import audit, codec
from blixard.state.cluster import ClusterState

COMMANDS_PER_LOG = 4
_IDENTIFYING_FIELDS = frozenset({"uuid", "name", "id", "level", "number"})
_TIME_STEPS_MS = (0, 1, 1000, 1000, 1000, 1000, 60_000, 3_600_000, 40 * 86_400_000)

Effects = dict[str, bytes]
"""What a command has produced, in MessagePack: the outcome, the audit record and the state."""


def apply_entry(state: ClusterState, payload: bytes) -> tuple[ClusterState, Effects]:
    """Apply a log entry. An outcome's wording counts only where the state stores the outcome."""
    command = commands.decode(payload)
    after, outcome = rules.apply(state, command)
    result = {"code": outcome.code, "field": outcome.field, "key": outcome.code or outcome.key}
    event = msgspec.to_builtins(audit.describe(state, command, after, outcome)) or {}
    return after, {
        "outcome": msgspec.msgpack.encode(result),
        "audit": msgspec.msgpack.encode({key: event[key] for key in sorted(event) if event[key]}),
        "state": codec.encode(after),
    }


def _records(table: object) -> list[tuple[Any, Any]]:
    """Return a table's keys and records, in an order that is the same in every process."""
    items = table.items() if isinstance(table, HashTrieMap) else ()
    return sorted(item for item in items if isinstance(item[1], msgspec.Struct))


def _changed_records(tables: dict[str, Any], after: ClusterState) -> Iterator[tuple[str, Any]]:
    for name, table in tables.items():
        if (changed := getattr(after, name)) is not table:
            yield from ((name, key) for key, old in _records(table) if changed.get(key) != old)


def _mutable_fields(value: msgspec.Struct) -> list[str]:
    return [name for name in value.__struct_fields__ if name not in _IDENTIFYING_FIELDS]


def _is_accepted(state: ClusterState, command: commands.Command) -> bool:
    with suppress(Exception):
        return rules.apply(state, command).outcome.code is None
    return False


def _with_fields(value: Any, **fields: object) -> Any:
    """Replace those of the fields that the value's type has."""
    known = value.__struct_fields__
    return replace(value, **{name: new for name, new in fields.items() if name in known})


class LogGenerator:
    """Derives logs from one recorded history."""

    def __init__(self, history: Path, seed: int) -> None:
        self._random = random.Random(f"{history.name} {seed}")
        self._steps: list[tuple[ClusterState, Any]] = []
        self._samples: dict[tuple[type, str], dict[bytes, Any]] = defaultdict(dict)
        """For each field of a type: one struct for each value that the field has had."""
        self._seen: dict[int, object] = {}
        accepted = defaultdict(list)
        state = ClusterState()
        for position, line in enumerate(history.read_text().splitlines()[:-1]):
            command = commands.decode(base64.b64decode(line.split()[1]))
            self._steps.append((state, command))
            state, outcome = rules.apply(state, command)
            state = replace(state, results=HashTrieMap(), result_order=Queue())
            self._collect((command.body, *self._tables(state).values()))
            if outcome.code is None:
                accepted[type(command.body)].append(position)
        self._positions_by_kind = list(accepted.values())
        self._kinds_in_turn = itertools.cycle(self._positions_by_kind)

    def log(self) -> tuple[bytes, list[tuple[bytes, Effects]]]:
        """Return a snapshot, and the entries that follow the snapshot, with their effects."""
        position = self._random.choice(next(self._kinds_in_turn))
        state, entries = self._steps[position][0], []
        # No node would write some of the mutations. If the release raises an exception for an
        # input, the release has defined no result that later versions must keep.
        with suppress(Exception):
            state = codec.decode(codec.encode(self._mutate_state(position)))
        snapshot = codec.encode(state)
        state = codec.decode(snapshot)
        uuid = self._vm_uuid(position)
        for source in self._sources(position):
            with suppress(Exception):
                payload = commands.encode(self._command(source, state, uuid))
                state, effects = apply_entry(state, payload)
                entries.append((payload, effects))
        return snapshot, entries

    @staticmethod
    def _tables(state: ClusterState) -> dict[str, Any]:
        stored = codec.Snapshot.__struct_fields__
        return {name: table for name, table in asdict(state).items() if name in stored}

    def _collect(self, value: Any) -> None:
        if id(value) in self._seen:
            return
        self._seen[id(value)] = value
        if isinstance(value, msgspec.Struct):
            for name, field in asdict(value).items():
                encoded = b"" if field is msgspec.UNSET else msgspec.msgpack.encode(field)
                self._samples[type(value), name].setdefault(encoded, value)
                self._collect(field)
        elif isinstance(value, tuple | HashTrieMap):
            for item in value if isinstance(value, tuple) else _records(value):
                self._collect(item)

    def _position(self) -> int:
        """Choose an accepted command. Rare kinds are as likely as frequent kinds."""
        return self._random.choice(self._random.choice(self._positions_by_kind))

    def _sources(self, position: int) -> Iterator[int]:
        """Yield mostly consecutive positions, so that operations of several steps complete."""
        for _ in range(COMMANDS_PER_LOG):
            yield position
            position += 1
            if position == len(self._steps) or self._random.random() < 0.3:
                position = self._position()

    def _vm_uuid(self, position: int) -> str:
        """Return the VM that a command names, or else any VM."""
        state, command = self._steps[position]
        uuids, encoded = sorted(state.vms), commands.encode(command)
        named = [uuid for uuid in uuids if uuid.encode() in encoded]
        return self._random.choice(named or uuids or [""])

    def _mutate_state(self, position: int) -> ClusterState:
        """Mutate the records that the next command changes.

        Most logs keep only the mutations after which the command is still accepted. Otherwise a
        rule's first checks would refuse nearly every record that combines many features.
        """
        state = self._steps[position][0]
        after = self._steps[min(position + 1, len(self._steps) - 1)][0]
        keeps_accepted = self._random.random() < 0.75
        share = self._random.choice((0.3, 0.9) if keeps_accepted else (0, 0.1, 0.3))
        for table, key in _changed_records(self._tables(state), after):
            fields = _mutable_fields(getattr(state, table)[key])
            for name in self._random.sample(fields, round(share * len(fields))):
                records = getattr(state, table)
                record = self._mutate(records[key], name)
                mutated = replace(state, **{table: records.insert(key, record)})
                if not keeps_accepted or _is_accepted(mutated, self._steps[position][1]):
                    state = mutated
        return state

    def _mutate(self, value: Any, name: str = "") -> Any:
        """Change a struct's field, or a value inside that field. The default is any field."""
        if not (name := name or self._random.choice(_mutable_fields(value) or [""])):
            return value
        old, is_small_change = getattr(value, name), self._random.random() < 0.5
        new: object
        if isinstance(old, bool):
            new = not old
        elif isinstance(old, enum.Enum):
            new = self._random.choice(list(type(old)))
        elif isinstance(old, int) and is_small_change:
            new = max(0, old + self._random.choice((-1, 1)))
        elif isinstance(old, msgspec.Struct) and (is_small_change or hasattr(old, "name")):
            new = self._mutate(old)
        elif isinstance(old, tuple) and old and is_small_change:
            new = (
                (self._mutate(old[0]), *old[1:]) if isinstance(old[0], msgspec.Struct) else old[1:]
            )
        else:
            samples = list(self._samples[type(value), name].values())
            new = getattr(self._random.choice(samples or [value]), name)
        return replace(value, **{name: new})

    def _command(self, position: int, state: ClusterState, uuid: str) -> Any:
        """Adapt a recorded command to a state. A command for a missing VM goes to `uuid`."""
        recorded_state, command = self._steps[position]
        body, proposer = command.body, command.proposer
        recorded_vm = recorded_state.vms.get(getattr(body, "uuid", ""))
        if recorded_vm and (vm := state.vms.get(recorded_vm.uuid) or state.vms.get(uuid)):
            body = _with_fields(body, uuid=vm.uuid, expect_revision=vm.revision)
            if proposer == recorded_vm.node:
                proposer = vm.node
            if isinstance(body, commands.ChangeVm):
                old = asdict(recorded_vm.spec)
                changes = {name: new for name, new in asdict(body.spec).items() if new != old[name]}
                body = replace(body, spec=replace(vm.spec, **changes))
        while self._random.random() < 0.25:
            body = self._mutate(body)
        step_ms = self._random.choice(_TIME_STEPS_MS)
        if isinstance(getattr(command, "age_ms", None), int):
            command = replace(command, age_ms=state.age_ms + step_ms, seen_age_ms=state.age_ms)
        return replace(command, body=body, proposer=proposer, at_ms=state.clock_ms + step_ms)


def main(seed: str, count: str, *histories: str) -> None:
    """Write `count` logs for each history."""
    for history in histories:
        generator = LogGenerator(Path(history), int(seed))
        for _ in range(int(count)):
            pickle.dump(generator.log(), sys.stdout.buffer)


if __name__ == "__main__":
    main(*sys.argv[1:])
