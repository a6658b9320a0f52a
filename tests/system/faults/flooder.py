"""A client with many calls under way all the time, in a process of its own.

Called with an endpoint; token and CA come from the environment, as for every client. Says ``on``
when as many calls have been answered as are under way, and at the end of its input how long, in
seconds, one of them took (median).
"""

from __future__ import annotations

import asyncio
import statistics
import sys
import time

from blixard.client import AsyncClient
from tests.support.tasks import start_task

OUTSTANDING = 200


async def again_and_again(client: AsyncClient, seconds: list[float]) -> None:
    """Ask for the VMs until cancelled, and note how long each call takes."""
    while True:
        begun = time.perf_counter()
        await client.list_vms()
        seconds.append(time.perf_counter() - begun)


async def main() -> None:
    """See the module."""
    seconds: list[float] = []
    async with AsyncClient.from_environment() as client:
        flood = [start_task(again_and_again(client, seconds)) for _ in range(OUTSTANDING)]
        while len(seconds) < OUTSTANDING:
            await asyncio.wait(flood, timeout=0.01)  # a look at a list that others fill
            for call in flood:
                if call.done():
                    call.result()  # it failed
        print("on", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        for call in flood:
            call.cancel()
        await asyncio.gather(*flood, return_exceptions=True)
    print(statistics.median(seconds), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
