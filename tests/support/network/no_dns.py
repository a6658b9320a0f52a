"""Makes host names resolve to nothing in a daemon whose settings name another party's relay.

Pass `PRELUDE` and `SETTINGS` to `DaemonProcess`. The audit hook runs before the C library is
called, so no DNS query leaves the process, and without an address no packet can follow.
"""

from tests.support.programs.daemon import AFTER_IMPORTS

PRELUDE = f"""{AFTER_IMPORTS}
import ipaddress, socket, sys

def refuse_names(event, arguments):
    if event in ("socket.getaddrinfo", "socket.gethostbyname") and "." in str(arguments[0]):
        try:
            ipaddress.ip_address(arguments[0])
        except ValueError:
            raise socket.gaierror(socket.EAI_NONAME, "refused by the test") from None

sys.addaudithook(refuse_names)
"""
SETTINGS = {"node.event_loop": "asyncio"}
"""uvloop resolves names without raising audit events."""
