"""Runs the job templates and inventory sources that an Awx holds, the way AWX does."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import yaml
from jinja2 import StrictUndefined, Template

from tests.collection.conftest import ROOT, TIMEOUT_S
from tests.collection.usage.awx_api import Awx, Json
from tests.collection.usage.shell import Shell


@dataclass(frozen=True)
class Job:
    """One run of ansible-runner, and the directory with what it recorded."""

    number: int
    process: subprocess.Popen[str]
    records: Path

    def wait(self) -> str:
        """Wait for the job, and return its final status."""
        self.process.communicate(timeout=TIMEOUT_S)
        return (self.records / "status").read_text()

    @property
    def output(self) -> str:
        return (self.records / "stdout").read_text()

    @property
    def stats(self) -> Json:
        """The last event, which has `changed` and `artifact_data`."""
        events = (json.loads(file.read_text()) for file in self.records.glob("job_events/*.json"))
        return next(
            event["event_data"] for event in events if event["event"] == "playbook_on_stats"
        )


class Jobs:
    """Launches jobs, with this checkout as the AWX project."""

    def __init__(self, awx: Awx, shell: Shell) -> None:
        self._awx = awx
        self._shell = shell
        self._count = 0
        self.inherited: Json = {}
        """The variables that a workflow gives its job, such as the artifacts of earlier jobs."""

    def sync(self, source: Json) -> Json:
        """Return the inventory that a source produces."""
        output = self._shell.directory / "inventory.json"
        self._shell.run(
            *("env", "--chdir", ROOT, "ansible-inventory", "--list", "--export"),
            *("--inventory", source["source_path"], "--output", output),
            ANSIBLE_INVENTORY_UNPARSED_FAILED="true",
            **json.loads(source["source_vars"]),
            **self._inject(source["credential"]),
        )
        return json.loads(output.read_text())

    @contextmanager
    def launch(self, name: str, *, check: bool = False, **answers: object) -> Iterator[Job]:
        """Start a job template with these answers to its survey."""
        template = self._awx.get_one("job_templates", name=name)
        self._count += 1
        private = self._shell.directory / f"job{self._count}"
        (private / "env").mkdir(parents=True)
        variables = answered(template["survey_spec"], answers) | {"awx_job_id": self._count}
        (private / "env/extravars").write_text(extra_vars(variables | self.inherited))
        (private / "env/settings").write_text('{"pexpect_timeout": 0.2}')  # sees a cancel sooner
        flags = "-vvv" + " --diff" * template.get("diff_mode", False) + " --check" * check
        (private / "env/cmdline").write_text(flags)
        environment = dict(self._shell.environment)
        for credential in template["credentials"]:
            environment |= self._inject(credential)
        command = [
            *("ansible-runner", "run", private, "--ident", "job", "--project-dir", ROOT),
            *("--playbook", template["playbook"], "--inventory", self._script(template)),
        ]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as run:
            try:
                yield Job(self._count, run, private / "artifacts/job")
            finally:
                run.terminate()

    def run(
        self, name: str, *, check: bool = False, status: str = "successful", **answers: object
    ) -> Job:
        """Launch a job template, and wait until the job ends with this status."""
        with self.launch(name, check=check, **answers) as job:
            assert job.wait() == status, job.output[-4000:]
        return job

    def records_with(self, text: str) -> set[str]:
        """Return the names of the recorded job files that contain `text`."""
        files = filter(Path.is_file, self._shell.directory.glob("job*/artifacts/**/*"))
        return {file.name for file in files if text in file.read_text()}

    def _script(self, template: Json) -> Path:
        """Write the inventory as a script, as AWX does, next to the host_vars."""
        hosts: Json = {"_meta": {"hostvars": {}}}
        for source in self._awx.find("inventory_sources", inventory=template["inventory"]):
            hosts |= self.sync(source)
        script = self._shell.directory / "hosts"
        script.write_text(f"#!/bin/sh\ncat <<'END'\n{json.dumps(hosts)}\nEND\n")
        script.chmod(0o700)
        return script

    def _inject(self, number: int) -> dict[str, str]:
        """Write the files of a credential, and return its environment variables."""
        credential = self._awx.objects[number]
        injectors = self._awx.objects[credential["credential_type"]]["injectors"]
        files: dict[str, Path] = {}

        def render(text: str) -> str:
            template = Template(text, undefined=StrictUndefined)
            return template.render(credential["inputs"], tower={"filename": files})

        for key, text in injectors.get("file", {}).items():
            files[key.removeprefix("template.")] = file = self._shell.directory / key
            file.write_text(render(text))
        return {name: render(text) for name, text in injectors.get("env", {}).items()}


def answered(survey: Json, answers: Json) -> Json:
    """The answers and the defaults that AWX adds. It omits the empty default of a number."""
    questions = {question["variable"]: question for question in survey["spec"]}
    required = {name for name, question in questions.items() if question["required"]}
    assert required <= answers.keys() <= questions.keys()
    defaults = {
        name: question["default"]
        for name, question in questions.items()
        if (question["type"], question["default"]) != ("integer", "")
    }
    return defaults | answers


class _UnsafeDumper(yaml.SafeDumper):
    """Tags every string, including keys."""


_UnsafeDumper.add_representer(str, lambda dumper, text: dumper.represent_scalar("!unsafe", text))


def extra_vars(variables: Json) -> str:
    """The file in which AWX passes variables to a job: `!unsafe 'name': !unsafe 'text'`."""
    return yaml.dump(variables, Dumper=_UnsafeDumper)
