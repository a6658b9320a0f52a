"""Runs generated tasks on one cluster and their commands on a twin, and records what happens."""

from __future__ import annotations

import re
from dataclasses import dataclass
from random import Random

from tests.collection.modules.conftest import SPECS
from tests.collection.properties import exceptions, subjects
from tests.collection.properties.cluster import Result, Site, empty_site, outcome
from tests.collection.properties.commands import command_line
from tests.collection.properties.exceptions import is_listed
from tests.collection.properties.rebuild import Export, export
from tests.collection.properties.settings import Snapshot, changes
from tests.collection.properties.subjects import Action, Resource
from tests.collection.properties.values import Options, candidates, nested, option_specs

_ONLY_IN_TASKS = ("type", "regenerate", "wait")
"""Required options that the name of a command implies."""


@dataclass
class Run:
    """The result of a task or a command, and its changes to the state."""

    result: Result
    changes: Snapshot

    @property
    def outcome(self) -> str:
        return outcome(self.result)


@dataclass
class Step:
    """One generated task.

    :param subject: MODULE.OPTION if the task changes one option, and otherwise MODULE.
    :param effects: the beginnings of the snapshot's keys that belong to the task's resources.
    """

    subject: str
    options: Options
    effects: tuple[str, ...]
    before: Snapshot
    checked: Run
    applied: Run
    repeated: Run | None
    command: Run | None = None

    def __str__(self) -> str:
        return f"{self.subject} {self.options} ({self.applied.result.get('msg')})"


@dataclass
class History:
    """`info_inputs` has the result of each task whose option came from an info module."""

    steps: list[Step]
    info_inputs: dict[str, Result]
    export: Export


def varied_options(module: str) -> list[str]:
    paths = option_specs(module)
    return [path for path in paths if not is_listed(exceptions.NOT_VARIED, f"{module}.{path}")]


def record_history(seed: int, resources: list[Resource], share: float = 1.0) -> History:
    """Create the resources, change a share of the options, and delete the resources."""
    with empty_site() as site, empty_site() as twin:
        recorder = _Recorder(site, twin, Random(seed))
        for resource in resources:
            recorder.create(resource)
        for action in subjects.ACTIONS:
            recorder.act(action)
        recorder.change_options(resources, share)
        exported = export(site)
        for action in subjects.LAST_ACTIONS:
            recorder.act(action)
        for resource in reversed(resources):
            recorder.delete(resource)
        return History(recorder.steps, recorder.info_inputs, exported)


def comparable(values: Snapshot) -> str:
    """Return the values without the MAC and IP addresses that each cluster draws by itself."""
    return re.sub(r"'mac': '[^']*'(, 'address': '[^']*')?", "", str(values))


class _Recorder:
    def __init__(self, site: Site, twin: Site, random: Random) -> None:
        self._site, self._twin, self._random = site, twin, random
        self.steps: list[Step] = []
        self.info_inputs: dict[str, Result] = {}

    def create(self, resource: Resource) -> None:
        values = resource.required | resource.initial
        words = self._words(resource.commands.split(";")[:1], values)
        step = self._step(resource.module, values, _own_keys(resource), words)
        assert step.applied.outcome == "changed", str(step)
        self._reuse_info(resource)

    def act(self, action: Action) -> None:
        paths = [path for path in action.varied.split() if self._random.random() < 0.5]
        values = {path: self._random.choice(candidates(action.module, path)) for path in paths}
        words = self._words([action.command], values)
        step = self._step(action.module, action.options | values, action.effects, words)
        assert step.applied.outcome == "changed", str(step)

    def change_options(self, resources: list[Resource], share: float) -> None:
        pending = [
            (resource, path)
            for resource in resources
            for path in varied_options(resource.module)
            if self._random.random() < resource.share * share
        ]
        self._random.shuffle(pending)
        for resource, path in pending:
            self._change(resource, path)
        for resource in resources:
            self._reuse_info(resource)

    def delete(self, resource: Resource) -> None:
        if command := resource.commands.split(";")[-1]:
            identity = dict([next(iter(resource.required.items()))])
            words = command.format(**identity).split()
            self._step(resource.module, identity | {"state": "absent"}, _own_keys(resource), words)

    def _change(self, resource: Resource, path: str) -> None:
        """Try the values of an option in random order, until one is not the current value."""
        subject, choices = f"{resource.module}.{path}", candidates(resource.module, path)
        commands = resource.commands.split(";")[1:-1]
        if is_listed(exceptions.OTHER_COMMAND, subject):
            commands = []
        companions = subjects.COMPANIONS.get(subject.rpartition(".")[0], {})
        for value in self._random.sample(choices, len(choices)):
            values = resource.required | companions | {path: value}
            words = self._words(commands, values | self._repeated_flags(subject))
            step = self._step(subject, values, _own_keys(resource), words)
            if step.applied.outcome == "changed" and path in resource.required:
                resource.required[path] = value  # Later tasks must not change the value back.
            if step.applied.outcome != "ok":
                return

    def _repeated_flags(self, subject: str) -> Options:
        if not is_listed(exceptions.COMMAND_ENFORCES, subject):
            return {}
        return {"placement.enforce": "cluster/:placement.enforced" in self._twin.snapshot()}

    def _words(self, commands: list[str], values: Options) -> list[str] | None:
        values = {path: value for path, value in values.items() if path not in _ONLY_IN_TASKS}
        lines = (command_line(command, values, self._twin.root) for command in commands)
        return next(filter(None, lines), None)

    def _step(self, subject: str, values: Options, effects: str, words: list[str] | None) -> Step:
        module, options = subject.partition(".")[0], nested(values)
        states = [self._site.snapshot()]

        def run(*, check: bool = False) -> Run:
            result = self._site.task(module, options, check=check)
            states.append(self._site.snapshot())
            return Run(result, changes(*states[-2:]))

        checked, applied = run(check=True), run()
        repeated = run() if applied.outcome == "changed" else None
        step = Step(subject, options, tuple(effects.split()), states[0], checked, applied, repeated)
        if words:
            before, code = self._twin.snapshot(), self._twin.command(words)
            step.command = Run(
                {"msg": f"{words} (exit code {code})"}, changes(before, self._twin.snapshot())
            )
        if comparable(step.command.changes if step.command else {}) != comparable(applied.changes):
            self._twin.task(module, options)  # The next step needs equal clusters.
        self.steps.append(step)
        return step

    def _reuse_info(self, resource: Resource) -> None:
        """Give the module each value that the info module returns under the name of an option."""
        module, specs = resource.module, SPECS[resource.module.upper()]["argument_spec"]
        for name, value in self._info(resource).items():
            label = f"{module}.{name}={value!r} of {resource.name}"
            is_other = is_listed(exceptions.INFO_MEANS_OTHER, f"{module}.{name}")
            if name in specs and not is_other and label not in self.info_inputs:
                options = resource.required | {name: value}
                self.info_inputs[label] = self._site.task(module, options, check=True)

    def _info(self, resource: Resource) -> Options:
        usual: tuple[str, Options, str] = (f"{resource.module}_info", {}, f"{resource.module}s")
        module, options, key = subjects.INFO_LISTS.get(resource.module, usual)
        if module.upper() not in SPECS:
            return {}
        result = self._site.apply(module, **options)
        if not resource.name:
            return result
        records = (item.get(resource.module, item) for item in result[key])
        merged = (item | (item.get("spec") or item.get("limits") or {}) for item in records)
        return dict(
            next(item for item in merged if item[next(iter(resource.required))] == resource.name)
        )


def _own_keys(resource: Resource) -> str:
    location = f" location/{resource.name}:" if resource.module == "vm" else ""
    return f"{resource.module}/{resource.name}:{location}"
