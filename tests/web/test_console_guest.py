"""The serial console and the screen in Chromium, with real guests on this host's libvirt."""

from __future__ import annotations

import string
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.vm import Graphics, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import Visit
from tests.system.e2e.conftest import guest_image, node

__all__ = ["guest_image", "node"]
pytestmark = [pytest.mark.libvirt, pytest.mark.long]

# The demo's Linux guest has no keyboard driver. This boot sector prints "ready:", and then echoes
# each key that the BIOS decodes, on the screen and on the serial port.
KEY_ECHO = bytes.fromhex(
    "fb31c08ed8"  # sti; xor ax, ax; mov ds, ax
    "be1f7c"  # mov si, prompt
    "ac84c07505"  # next: lodsb; test al, al; jnz print
    "4e31c0cd16"  # dec si; xor ax, ax; int 0x16
    "baf803ee"  # print: mov dx, 0x3f8; out dx, al
    "b40ebb0700cd10"  # mov ah, 0x0e; mov bx, 7; int 0x10
    "ebe9"  # jmp next
)
BOOT_SECTOR = (KEY_ECHO + b"ready:").ljust(510, b"\0") + b"\x55\xaa"
HAS_LIT_PIXELS = """(canvas) => canvas.getContext("2d")
    .getImageData(0, 0, canvas.width, canvas.height).data.some((byte, at) => at % 4 < 3 && byte)"""


@pytest.fixture(scope="module")
def client(node: DaemonProcess) -> Iterator[Client]:
    with Client(node.endpoint) as connected:
        yield connected


@pytest.fixture
def visit(browser: Browser, node: DaemonProcess) -> Iterator[Visit]:
    with Visit(browser, node.https_endpoint) as started:
        yield started


def open_vm(visit: Visit, client: Client, spec: VmSpec, image: Path, tab: str) -> Page:
    client.upload_image(image, spec.name, "1")
    client.create_vm(spec, power=Power.RUNNING)
    return visit.open(f"/vms/{spec.name}/{tab}", token=client.create_token(tab, Role.OPERATOR))


def test_typing_reaches_the_guests_shell(visit: Visit, client: Client, guest_image: Path) -> None:
    spec = VmSpec(name="web-serial", image="web-serial:1", memory_mib=256)
    page = open_vm(visit, client, spec, guest_image, "console")
    client.wait_vm(spec.name, [WaitCondition.CONSOLE], console_text=":/# ", timeout_seconds=600)
    frame = page.frame_locator("iframe")
    expect(frame.get_by_role("status")).to_have_text("Connected")
    frame.locator(".xterm-screen").click()
    page.keyboard.type("(echo sleeping=$((1 + 1)); exec sleep 1000)\n")
    # Until the command runs, the terminal is in raw mode, where Ctrl-C sends no signal.
    expect(frame.locator(".xterm-rows")).to_contain_text("sleeping=2")
    page.keyboard.press("Control+c")
    page.keyboard.type("echo answer=$((6 * 7))\n")
    expect(frame.locator(".xterm-rows")).to_contain_text("answer=42")

    page.reload()
    expect(frame.locator(".xterm-rows")).to_contain_text("answer=42")
    expect(frame.get_by_role("status")).to_have_text("Connected")
    client.delete_vm(spec.name, force=True)


def test_screen_takes_keys_paste_and_ctrl_alt_del(
    visit: Visit, client: Client, tmp_path: Path
) -> None:
    (tmp_path / "echo.img").write_bytes(BOOT_SECTOR.ljust(2**20, b"\0"))
    spec = VmSpec(name="web-screen", image="web-screen:1", memory_mib=64, graphics=Graphics.VNC)
    page = open_vm(visit, client, spec, tmp_path / "echo.img", "screen")

    def wait_for_echo(text: str) -> None:
        client.wait_vm(spec.name, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=120)

    wait_for_echo("ready:")
    with page.expect_popup() as opened:
        page.frame_locator("iframe").get_by_role("button", name="Open in a new window").click()
    page.close()
    window = opened.value
    canvas = window.get_by_role("application", name="Screen of web-screen")
    window.wait_for_function(HAS_LIT_PIXELS, arg=canvas.element_handle())
    assert_accessible(window)
    window.keyboard.press("Control+]")
    canvas.focus()
    window.keyboard.type("typed", delay=50)
    wait_for_echo("ready:typed")

    text = f"{string.ascii_letters} {string.digits}{string.punctuation}"
    window.get_by_role("button", name="Paste").click()
    window.get_by_label("Text").fill("straße")
    expect(window.get_by_role("alert")).to_contain_text("ß")
    window.get_by_label("Text").fill(text)
    window.get_by_role("button", name="Type").click()
    wait_for_echo(text)

    window.get_by_role("button", name="Ctrl-Alt-Del").click()
    wait_for_echo("~ready:")
