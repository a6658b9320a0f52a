"""The exported tasks of notification targets, with the real Ansible."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.notification import SmtpSecurity
from blixard.model.problem import Severity
from tests.collection.conftest import Play
from tests.support.notifications import PASSWORD, URL_TOKEN, MailServer, WebhookServer
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.security.certificates import certificates

pytestmark = pytest.mark.long


def test_the_playbook_changes_nothing_and_creates_equal_targets(play: Play, tmp_path: Path) -> None:
    pki, playbook = certificates(), tmp_path / "site.yml"
    with (
        MailServer(SmtpSecurity.TLS, pki.server_context()) as mail,
        WebhookServer() as hook,
        scratch_directory() as root,
        closing(DaemonProcess(root)) as daemon,
        ExitStack() as stack,
    ):
        daemon.start()
        client = stack.enter_context(Client(daemon.endpoint))
        headers = {"X-Key": "header-secret"}
        targets = (
            (mail.spec(ca_certificate=pki.ca.decode()), {"password": PASSWORD}),
            (hook.spec(min_severity=Severity.CRITICAL), {"url": hook.url, "headers": headers}),
        )

        def run(*arguments: str, code: int = 0) -> str:
            environment = {
                "BLIXARD_ENDPOINT": daemon.endpoint,
                "ANSIBLE_STDOUT_CALLBACK": "default",
            }
            done = play(playbook, "--diff", *arguments, **environment)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stdout + done.stderr

        for spec, secrets in targets:
            client.set_notification_target(spec, **secrets)
        playbook.write_text(client.export_playbook().playbook)
        assert "changed=0" in run()
        for spec, _ in targets:
            client.delete_notification_target(spec.name)
        output = run("--extra-vars", f"notification_hook_url={hook.url}", code=2)
        assert "Set notification_hook_headers together" in output and "changed=0" in output
        variables = {
            f"notification_{spec.name}_{name}": value
            for spec, secrets in targets
            for name, value in secrets.items()
        }
        (tmp_path / "secrets.json").write_text(json.dumps(variables))
        output = run("-v", "--extra-vars", f"@{tmp_path / 'secrets.json'}")
        assert not any(secret in output for secret in (PASSWORD, URL_TOKEN, "header-secret"))
        for spec, secrets in targets:
            assert not client.set_notification_target(spec, **secrets).changed
