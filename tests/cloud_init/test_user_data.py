"""User-data that cloud-init would ignore is reported, and other programs' formats are accepted."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.cloud_init.user_data import problems

GOOD = "#cloud-config\nusers:\n  - name: anna\n    gecos: Anna Müller\nruncmd:\n  - [id]\n"
GZIP = "H4sIAAAAAAAAA1NOzskvTdFNzs9Ly0znAgA4HbGvDwAAAA=="


@pytest.mark.parametrize(
    "text",
    [
        "",
        GOOD,
        GOOD.replace("\n", "\r\n"),
        "\n\n" + GOOD,
        "#Cloud-Config\n",
        "#cloud-config\n# nothing yet\n",
        "#cloud-config\n{}\n",
        "#cloud-config\na: &a {x: 1}\nb: &b {y: 1}\nc: {<<: *a, <<: *b, x: 2}\n",
        '#cloud-config\n{"packages": ["nginx"]}\n',
        "#cloud-config\na: &x {b: [*x]}\n",
        "#!/bin/sh\npackages: [\n\tx\n",
        "#include https://example.com/user-data\n",
        "#include-once\nhttps://example.com/user-data\n",
        "#cloud-boothook\n#!/bin/sh\n\tid\n",
        "#part-handler\ndef list_types():\n\treturn []\n",
        "#cloud-config-jsonp\n[{}]\n",
        "#cloud-config-archive\n- type: text/cloud-config\n  content: 'packages: [nginx]'\n",
        "## template: jinja\n#cloud-config\n{% if v1 %}\npackages: [\n{% endif %}\n",
        'Content-Type: multipart/mixed; boundary="x"\nMIME-Version: 1.0\n\n--x\npackages: [\n',
        '{"ignition": {"version": "3.4.0"}, "passwd": {"users": [{"name": "core"}]}}',
        "#!/bin/sh\nvariant: fcos\nversion: 1.5.0\n",
        "#cloud-config\nkeyboard:\n  variant: fcos\nversion: v1\n",
        "version: v1alpha1\nmachine:\n  type: worker\ncluster:\n  clusterName: c\n",
        "#ps1_sysnative\nGet-Date\n",
        "<powershell>\nGet-Date\n</powershell>\n",
        "rem cmd\necho hi\n",
        GZIP,
        "just any text",
    ],
)
def test_valid_user_data_causes_no_warning(text: str) -> None:
    assert problems(text) == ()


@pytest.mark.parametrize(
    ("text", "line", "expected"),
    [
        ("users:\n  - name: ops\npackages: [nginx]\n", 1, "first line is #cloud-config"),
        ("# mine\n#cloud-config\npackages: [nginx]\n", 2, "first line is #cloud-config"),
        ("# cloud-config\npackages: [nginx]\n", 1, "first line is #cloud-config"),
        ("---\n#cloud-config\npackages: [nginx]\n", 2, "first line is #cloud-config"),
        ("\n#!/bin/sh\nid\n", 1, "first two characters"),
        ("#!/bin/sh\rid\r", 1, "carriage return"),
        ("#cloud-config\nusers:\n\t- name: anna\n", 3, "tab"),
        ("#cloud-config\nusers: [ops\nruncmd: - x\n", 3, "the bracket [ opened on line 2"),
        ("#cloud-config\npassword: 'secret-word\n", 3, "the quote opened on line 2"),
        ("#cloud-config\nhostname: a: secret-word\n", 2, "colon"),
        ("#cloud-config\npassword: %secret-word\n", 2, "cannot start a YAML key or value"),
        ("#cloud-config\nhostname: {{ secret-word }}\n", 2, "quote"),
        ("#cloud-config\nhostname: !vault secret-word\n", 2, "!"),
        ("#cloud-config\n- secret-word\n", 2, "a mapping of keys to values"),
        ("#cloud-config\nsecret-word\n", 2, "a mapping of keys to values"),
        ("#cloud-config\nruncmd: [" + "[" * 5000, 2, "nested too deeply"),
        ("#cloud-config\nhostname: a\x07b\n", 2, "control character"),
        ("#cloud-config\nrüncmd: ü\nhostname: a\x07b\n", 3, "control character"),
        ("#cloud-config\nruncmd: [a]\nusers: []\nruncmd: [b]\n", 4, "replaces the value on line 2"),
        ("#cloud-config\nhostname: a\nhostname: b\n", 3, "hostname is a duplicate"),
        ("#cloud-config\nusers:\n- name: a\n  name: b\n", 4, "name is a duplicate"),
        ('#cloud-config\n{"apt": {"s3cret": 1,\n "s3cret": 2}}', 3, "a key is a duplicate"),
        ("#cloud-config-archive\npackages: [nginx]\n", 2, "a list"),
    ],
)
def test_user_data_that_cloud_init_ignores_is_reported_with_its_line(
    text: str, line: int, expected: str
) -> None:
    (problem,) = problems(text)
    assert problem.startswith(f"line {line}: ")
    assert expected in problem
    assert "secret-word" not in problem, "user-data is secret"


@given(st.text(alphabet=st.characters(exclude_categories=("Cs",)), max_size=200))
def test_no_text_crashes_the_check(text: str) -> None:
    problems(text)
    problems(f"#cloud-config\n{text}")
