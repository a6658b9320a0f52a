"""A separate client process that keeps many calls in flight.

The endpoint, token and CA come from the environment. The process prints ``on`` after the first
OUTSTANDING replies. When its input closes, it prints the median duration of a call in seconds.
"""

from __future__ import annotations

import asyncio
import statistics
import sys
import time

from blixard.client import AsyncClient
from tests.support.tasks import start_task

OUTSTANDING = 200


async def call_repeatedly(client: AsyncClient, seconds: list[float]) -> None:
    """List the VMs until cancelled, and record the duration of each call."""
    while True:
        started = time.perf_counter()
        await client.list_vms()
        seconds.append(time.perf_counter() - started)


async def main() -> None:
    """Flood the daemon until standard input closes."""
    seconds: list[float] = []
    async with AsyncClient.from_environment() as client:
        flood = [start_task(call_repeatedly(client, seconds)) for _ in range(OUTSTANDING)]
        while len(seconds) < OUTSTANDING:
            await asyncio.wait(flood, timeout=0.01)  # polls the list that the tasks fill
            for call in flood:
                if call.done():
                    call.result()  # raises the call's error
        print("on", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        for call in flood:
            call.cancel()
        await asyncio.gather(*flood, return_exceptions=True)
    print(statistics.median(seconds), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
