"""The node role writes the files and settings for the browser certificate, OIDC and backup keys."""

from __future__ import annotations

import json
import stat
import subprocess
import sys
import tomllib
from pathlib import Path

import pyrage
import pytest

from blixard.backups.keys import load_cipher
from blixard.backups.store_io.s3.bucket_file import read_bucket_file
from blixard.config.loader import load
from blixard.security import operator_certificate
from tests.support.programs.ansible_variables import local_environment
from tests.support.programs.daemon import ROOT
from tests.support.security.certificates import certificates

NODE = ROOT / "ansible_collections/blixard/core/roles/node"
SECRET = "the client secret"
BACKUP_KEY = str(pyrage.x25519.Identity.generate())
BUCKET = {
    "endpoint": "https://s3.example.com",
    "bucket": "backups",
    "access_key_id": 1234,
    "secret_access_key": 'a"b\\c/d+correct-horse',
}
HOSTS = {
    "plain": {},
    "configured": {
        "blixard_tls_certificate": certificates().server.decode(),
        "blixard_tls_key": certificates().key.decode(),
        "blixard_oidc_issuer": "https://sso.example.com",
        "blixard_oidc_client_id": 1234,
        "blixard_oidc_client_secret": SECRET,
        "blixard_oidc_groups": ["cn=ops,dc=example=admin"],
        "blixard_backup_keys": {"nas": BACKUP_KEY},
        "blixard_backup_buckets": {"offsite": BUCKET},
        "blixard_bulk_mib_per_second": "200",
        "blixard_scratch_dir": "/srv/scratch",
        "blixard_settings": {"oidc": {"label": "Example"}, "backup": {"stores": {"nas": "/mnt/a"}}},
    },
    "witness": {"blixard_witness": True, "blixard_backup_keys": {"nas": BACKUP_KEY}},
}


@pytest.mark.programs
@pytest.mark.slow
def test_variables_become_files_and_valid_settings(tmp_path: Path) -> None:
    role = tmp_path / "roles" / "settings"
    (role / "tasks").mkdir(parents=True)
    task_files = (f"tasks/{name}.yml" for name in ("web_ui", "backup_keys", "backup_buckets"))
    for part in ("defaults", "vars", "templates", *task_files):
        (role / part).symlink_to(NODE / part)
    template = {"src": "blixard.toml.j2", "dest": f"{tmp_path}/{{{{ inventory_hostname }}}}.toml"}
    tasks = [
        {
            "ansible.builtin.include_tasks": "web_ui.yml",
            "when": "blixard_web_ui_file_names | length > 0",
        },
        {
            "ansible.builtin.include_tasks": "backup_keys.yml",
            "when": "blixard_backup_key_files | length > 0",
        },
        {
            "ansible.builtin.include_tasks": "backup_buckets.yml",
            "when": "blixard_backup_bucket_files | length > 0",
        },
        {"ansible.builtin.template": template},
    ]
    (role / "tasks/main.yml").write_text(json.dumps(tasks))
    play = {"hosts": "all", "connection": "local", "gather_facts": False, "roles": ["settings"]}
    (tmp_path / "play.yml").write_text(json.dumps([play]))
    (tmp_path / "hosts.json").write_text(json.dumps({"all": {"hosts": HOSTS}}))
    variables = {
        "blixard_web_ui_dir": f"{tmp_path}/files",
        "blixard_backup_key_dir": f"{tmp_path}/keys",
        "blixard_backup_bucket_dir": f"{tmp_path}/buckets",
        "ansible_python_interpreter": sys.executable,
    }
    command = [Path(sys.executable).with_name("ansible-playbook"), "-i", "hosts.json", "play.yml"]
    done = subprocess.run(
        [*command, "-v", "--diff", "-e", json.dumps(variables)],
        env=local_environment(tmp_path, ANSIBLE_PIPELINING="1"),
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert SECRET not in done.stdout
    assert BACKUP_KEY not in done.stdout
    assert "backup" not in tomllib.loads((tmp_path / "witness.toml").read_text())
    assert "PRIVATE KEY" not in done.stdout
    assert tomllib.loads((tmp_path / "plain.toml").read_text()) == {}

    settings = load(tmp_path / "configured.toml", {}, {}).settings
    assert settings.backup.keys == {"nas": f"{tmp_path}/keys/nas.key"}
    assert (settings.bulk.max_mib_per_second, settings.bulk.scratch_dir) == (200, "/srv/scratch")
    assert load_cipher(tmp_path / "keys/nas.key").key_id
    bucket = read_bucket_file(Path(settings.backup.buckets["offsite"]))
    assert (bucket.access_key_id, bucket.secret_access_key) == ("1234", BUCKET["secret_access_key"])
    assert "correct-horse" not in done.stdout
    tls, oidc = settings.tls, settings.oidc
    assert operator_certificate.load(tls.certificate_file, tls.key_file).names == ("localhost",)
    assert (oidc.client_id, oidc.label, oidc.ca_file) == ("1234", "Example", "")
    assert oidc.groups == ("cn=ops,dc=example=admin",)
    assert Path(oidc.client_secret_file).read_text() == f"{SECRET}\n"
    for secret_file in (tls.key_file, oidc.client_secret_file):
        assert stat.S_IMODE(Path(secret_file).stat().st_mode) == 0o600
