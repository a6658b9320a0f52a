"""promtool, grpcurl and curl, as the manual uses them."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest
import yaml

from blixard.client import Client
from blixard.model.vm import Power, VmSpec
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.system.foreign.conftest import Run

METRICS = (ROOT / "docs/reference/metrics.md").read_text()
MONITORING = (ROOT / "docs/operations/monitoring.md").read_text()
ALERTS = ROOT / "docs" / "examples" / "alerts.yml"
CASES = Path(__file__).with_name("alerts_test.yml")


def command(page: str, beginning: str, node: DaemonProcess) -> str:
    """Return the indented command on a page that contains this text, adapted to this node."""
    blocks = re.findall(r"(?:^    .*\n)+", (ROOT / "docs" / page).read_text(), re.MULTILINE)
    (found,) = (block for block in blocks if beginning in block)
    return found.strip().replace("/run/blixard", str(node.run_dir))


def test_every_alert_is_documented_and_tested_and_uses_existing_metrics() -> None:
    for rule in yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]:
        assert f"| `{rule['alert']}` |" in MONITORING
        assert f"alertname: {rule['alert']}\n" in CASES.read_text()
        for name in re.findall(r"blixard_\w+", rule["expr"]):
            histogram = re.sub(r"_(sum|count)$", "", name)
            assert f"| `{name}` |" in METRICS or f"| `{histogram}` | histogram |" in METRICS


@pytest.mark.long
def test_promtool_accepts_the_metrics_configuration_and_alerts(
    run: Run, node: DaemonProcess, tmp_path: Path
) -> None:
    with Client(node.endpoint) as client:
        client.create_volume("data", 1)
    page = run(
        f"curl -fsS --unix-socket {node.run_dir}/api.sock http://localhost/metrics | tee page"
    )
    assert run("promtool check metrics < page") == ""
    assert 'blixard_clock_offset_seconds{member="n1"} 0.0' in page
    expiry = dict(
        re.findall(r'^blixard_certificate_end\w+\{certificate="(\w+)"\} (.+)', page, re.M)
    )
    with Client(node.endpoint) as client:
        certificates = client.member_certificate()
    assert float(expiry["node"]) * 1000 == certificates.certificate.not_after_ms
    assert float(expiry["ca"]) * 1000 == certificates.ca.not_after_ms

    for file in (ALERTS, CASES, node.ca_file):
        shutil.copy(file, tmp_path)
    (tmp_path / "blixard.token").touch()
    (tmp_path / "prometheus.yml").write_text(re.findall(r"```yaml\n(.*?)```", MONITORING, re.S)[0])
    rules = ALERTS.read_text().count("- alert:")
    assert f"{rules} rules found" in run("promtool check config prometheus.yml")
    assert "SUCCESS" in run(f"promtool test rules {CASES.name}")


@pytest.mark.long
def test_grpcurl_uses_reflection_errors_and_paging(
    run: Run, node: DaemonProcess, signed_in: dict[str, str], tmp_path: Path
) -> None:
    assert "rpc CreateVm (" in run(command("reference/api.md", "grpcurl", node))
    grpcurl = f'grpcurl -cacert {node.ca_file} -H "authorization: Bearer $BLIXARD_TOKEN"'

    def call(flags: str, args: str, code: int = 0) -> str:
        return run(f"{grpcurl} {flags} {node.ready['grpc']} {args}", code, **signed_in)

    assert "grpc.reflection.v1.ServerReflection" in call("", "list").split()
    assert "service VmService" in call("", "describe")
    refusal = call("""-d '{"name": "nope"}'""", "blixard.v1.VmService/GetVmStatus", 64 + 5)
    assert re.search(r'google.rpc.BadRequest.*"field": "name"', refusal, re.S), refusal

    # Exceed the 4 MiB message limit that grpcurl and most other clients have.
    (tmp_path / "disk").write_bytes(b"boot")
    labels = {f"label{number}": "x" * 1024 for number in range(60)}
    names = [f"web{number:02}" for number in range(72)]
    with Client(node.endpoint) as client:
        client.upload_image(tmp_path / "disk", "base", "1")
        for name in names:
            client.create_vm(VmSpec(name=name, image="base", labels=labels), power=Power.STOPPED)
    assert "larger than max" in call("", "blixard.v1.VmService/ListVms", 64 + 8)
    listed, request = [], {"page_size": 30, "page_token": ""}
    while not listed or request["page_token"]:
        reply = json.loads(call(f"-d '{json.dumps(request)}'", "blixard.v1.VmService/ListVms"))
        listed += [vm["spec"]["name"] for vm in reply["vms"]]
        request["page_token"] = reply.get("nextPageToken", "")
    assert listed == names


@pytest.mark.long
def test_curl_uploads_an_image_and_form_uploads_are_refused(run: Run, node: DaemonProcess) -> None:
    run("qemu-img create -q -f qcow2 disk.qcow2 1G")
    documented = command("reference/api.md", "UploadVmImage", node).replace("curl", "curl -sS")
    sending = "-X POST -T disk.qcow2 -H 'Content-Type: application/octet-stream'"
    for wrong in ("-F file=@disk.qcow2", "-d @disk.qcow2"):
        assert (
            json.loads(run(documented.replace(sending, wrong)))["error"]["field"] == "Content-Type"
        )
    for how in (sending, "--data-binary @disk.qcow2"):
        assert json.loads(run(documented.replace(sending, how)))["image"]["format"] == "qcow2"
