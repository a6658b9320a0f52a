"""A reader of the tutorial, with bare hosts, a LAN with DHCP, and a local image server."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT

HOSTS = ("node1", "node2", "node3")
IMAGE = ROOT / ".cache/guest/cloud-debian.qcow2"
EXAMPLE_ADDRESS = "192.0.2.50"
SUDO_PASSWORD = "correct-horse"
UNPRIVILEGED_ID = 54321

# A block of YAML is a file to save, under the name that ends the sentence before it.
BLOCK = re.compile(r"(?:`(\S+)`:\n\n)?^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
# The mounts exist only in the namespace of the reader's shell. ssh finds its files through passwd.
ENTER = """\
mount --bind "$HOME/etc-hosts" /etc/hosts
mount --bind "$HOME/etc-passwd" /etc/passwd
exec setpriv --reuid "$0" --regid "$0" --clear-groups bash -euxo pipefail -c "$1"
"""
ADD_SUDO_USER = """\
set -e
apt-get -qq -y install sudo
useradd --create-home --groups sudo --shell /bin/bash {user}
echo {user}:{password} | chpasswd
install -d -o {user} ~{user}/.ssh
echo '{key}' >~{user}/.ssh/authorized_keys
"""


def tutorial_steps(checkout: Path = ROOT) -> dict[int, str]:
    """Return the code blocks of each numbered section as a shell script."""
    text = (checkout / "docs/getting-started/tutorial.md").read_text()
    assert not re.search(r"^    |```", BLOCK.sub("", text), re.MULTILINE), "a block is not run"
    introduction, *sections = re.split(r"^## \d+\. ", text, flags=re.MULTILINE)
    assert not BLOCK.search(introduction), "a block is not run"
    return {
        number: "".join(
            code if language == "sh" else f"cat >{name} <<'END'\n{code}END\n"
            for name, language, code in BLOCK.findall(section)
        )
        for number, section in enumerate(sections, start=1)
    }


class Reader:
    """Runs the tutorial's steps. A `user` other than root is unprivileged on every machine."""

    def __init__(self, lab: Lab, home: Path, user: str) -> None:
        self.lab, self.home, self.user = lab, home, user
        self.user_id = 0 if user == "root" else UNPRIVILEGED_ID
        self.checkout = home / "blixard"
        self.subnet = f"10.213.{(lab.directory / 'number').read_text().strip()}"
        self.guest_address = f"{self.subnet}.150"

    def start(self, step: int, commands: str = "") -> subprocess.Popen[str]:
        """Start a step in a shell that has the variables of the earlier steps.

        :param commands: a script to run instead of the step's own commands.
        """
        steps = tutorial_steps(self.checkout)
        earlier = "".join(steps[number] for number in range(1, step))
        script = "".join(re.findall(r"^(?:\.|export) .*\n", earlier, re.MULTILINE))
        script += commands or steps[step]
        script = re.sub(r"\broot\b", self.user, script).replace(EXAMPLE_ADDRESS, self.guest_address)
        # pip and npm need this machine's settings for their registries.
        kept = re.compile(r"(PIP|SSL_CERT|NPM_CONFIG|NODE)_.*|(https?|no)_proxy", re.IGNORECASE)
        environment = {
            **{name: value for name, value in os.environ.items() if kept.fullmatch(name)},
            "HOME": str(self.home),
            "PATH": "/usr/bin:/bin",
            "PIP_COMPILE": "0",  # most of the installed modules are never imported
            "LC_ALL": "C.UTF-8",
        }
        if self.user_id:  # the equivalent of -K without a terminal
            environment["ANSIBLE_BECOME_PASSWORD_FILE"] = str(self.home / "sudo-password")
        return subprocess.Popen(
            ["unshare", "--mount", "sh", "-ec", ENTER, str(self.user_id), script],
            cwd=self.checkout,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, step: int, commands: str = "") -> str:
        """Run a step, and return its output."""
        output = ""
        with self.start(step, commands) as shell:
            assert shell.stdin and shell.stdout
            shell.stdin.close()
            for line in shell.stdout:
                print(line, end="", flush=True)
                output += line
        assert shell.returncode == 0, f"step {step}: {output[-4000:]}"
        return output


@contextmanager
def tutorial_reader(user: str) -> Iterator[Reader]:
    """Provide the tutorial's prerequisites, and nothing that the tutorial sets up."""
    subprocess.run([ROOT / "scripts/cloud-image", IMAGE], check=True, stdin=subprocess.DEVNULL)
    lab = Lab(f"pytest-tutorial-{user}")
    with ExitStack() as stack:
        # A short path, because Ansible keeps the sockets of ssh here.
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="blx")))
        lab("down")
        stack.callback(lab, "down")
        lab("up", "--bare", "--release", "trixie")
        lab.mirror_guest_packages("node1")
        reader = Reader(lab, home, user)
        stack.enter_context(_dhcp_server(reader))
        _write_host_variables(reader, stack.enter_context(_image_server(reader)))
        _create_account(reader)
        copy_checkout(reader)
        yield reader


def copy_checkout(reader: Reader) -> None:
    """Give the reader a copy of the working tree, and the ownership of the home directory."""
    reader.checkout.mkdir(exist_ok=True)
    script = """
        git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -xC "$0"
        chown -R "$1:$1" "$0/.."
    """
    command = ["sh", "-ec", script, str(reader.checkout), str(reader.user_id)]
    subprocess.run(command, cwd=ROOT, check=True)


@contextmanager
def _dhcp_server(reader: Reader) -> Iterator[None]:
    """Serve DHCP on the lab's switch. Only web1 gets an address, because the range has only one."""
    enter = ["nsenter", f"--net={reader.lab.directory}/net"]
    address = f"{reader.subnet}.2/24"
    subprocess.run([*enter, "ip", "address", "add", address, "dev", "lab"], check=True)
    options = ["--keep-in-foreground", "--conf-file=/dev/null", "--port=0", "--pid-file="]
    options += ["--leasefile-ro", "--dhcp-option=option:router"]
    options += [f"--dhcp-range={reader.guest_address},{reader.guest_address},12h"]
    with subprocess.Popen([*enter, "dnsmasq", *options]) as server:
        try:
            yield
        finally:
            server.terminate()


@contextmanager
def _image_server(reader: Reader) -> Iterator[str]:
    """Serve the image and its checksum in place of the vendor, and yield the directory's URL."""
    address, directory = f"{reader.subnet}.1", reader.lab.directory / "images"
    directory.mkdir()
    (directory / IMAGE.name).symlink_to(IMAGE)
    with IMAGE.open("rb") as image:
        checksum = hashlib.file_digest(image, "sha512").hexdigest()
    (directory / "SHA512SUMS").write_text(f"{checksum}  {IMAGE.name}\n")

    key, certificate = directory.with_suffix(".key"), directory.with_suffix(".crt")
    request = f"req -x509 -newkey ed25519 -nodes -subj /CN=lab -addext subjectAltName=IP:{address}"
    subprocess.run(["openssl", *request.split(), "-keyout", key, "-out", certificate], check=True)
    for host in HOSTS:
        reader.lab.run_on(
            host,
            f"echo '{certificate.read_text()}' | "
            "install -Dm644 /dev/stdin /usr/local/share/ca-certificates/lab.crt && "
            "if command -v update-ca-certificates; then update-ca-certificates; fi",
        )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    handler = partial(SimpleHTTPRequestHandler, directory=str(directory))
    with ThreadingHTTPServer((address, 0), handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"https://{address}:{server.server_port}"
        finally:
            server.shutdown()


def _write_host_variables(reader: Reader, images_url: str) -> None:
    """Replace PyPI and the vendors' servers, which lab hosts cannot reach, and name the hosts."""
    hosts = json.loads((reader.lab.directory / "inventory.json").read_text())["_meta"]["hostvars"]
    lines = [f"{host['lab_address']} {name}\n" for name, host in hosts.items()]
    (reader.home / "etc-hosts").write_text("".join(lines) + Path("/etc/hosts").read_text())
    images = {
        "builtin_catalog": False,
        "catalog": [f"debian:13 {images_url}/{IMAGE.name} {images_url}/SHA512SUMS"],
        "allow_addresses": [f"{reader.subnet}.1/32"],
    }
    variables = {
        "blixard_wheelhouse": str(shutil.copy(hosts["node1"]["blixard_wheelhouse"], reader.home)),
        "blixard_settings": {"images": images},
        "blixard_verify_timeout": 600,  # emulated guests boot slowly on a busy machine
    }
    (reader.home / "group_vars").mkdir()
    (reader.home / "group_vars/blixard.json").write_text(json.dumps(variables))


def _create_account(reader: Reader) -> None:
    """Create the reader's account and SSH key. The key opens no other account of the hosts."""
    home, lab = reader.home, reader.lab
    account = f"{reader.user}:x:{reader.user_id}:{reader.user_id}::{home}:/bin/bash\n"
    (home / "etc-passwd").write_text(account + Path("/etc/passwd").read_text())
    (home / "sudo-password").write_text(SUDO_PASSWORD)
    if (pip_settings := Path.home() / ".config/pip").exists():
        shutil.copytree(pip_settings, home / ".config/pip")

    ssh = home / ".ssh"
    ssh.mkdir()
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", ssh / "id_ed25519"], check=True)
    host_key = (lab.directory / "host_key.pub").read_text()
    (ssh / "known_hosts").write_text(f"{','.join(HOSTS)} {host_key}")
    # A person would confirm the guest's host key at the prompt.
    (ssh / "config").write_text(f"Host {reader.guest_address}\nStrictHostKeyChecking accept-new\n")
    key = (ssh / "id_ed25519.pub").read_text()
    for host in HOSTS:
        if reader.user_id:
            lab("mirror", host, "sudo")
            lab.run_on(
                host, ADD_SUDO_USER.format(user=reader.user, password=SUDO_PASSWORD, key=key)
            )
        else:
            lab.run_on(host, f"echo '{key}' >>.ssh/authorized_keys")
