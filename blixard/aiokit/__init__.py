"""Provides general asyncio helpers that do not depend on the rest of Blixard.

Start with `blixard.aiokit.tasks`, which runs background tasks and reports their failures.
`blixard.aiokit.wakeup`, `blixard.aiokit.watermark` and `blixard.aiokit.filewatch` wake tasks on a
signal, on a counter increase and on a file change.
`blixard.aiokit.pacing` bounds the time that requests take from the loop, and
`blixard.aiokit.stalls` measures the loop's delays.

Four helpers run blocking calls in a thread. They differ in how they handle cancellation:

- `blixard.aiokit.blocking` waits for the call to finish.
- `blixard.aiokit.dedicated_thread` interrupts the call and then waits for it.
- `blixard.aiokit.abandonable` returns immediately and leaves the call running.
- `blixard.aiokit.call_threads` also leaves the call running, but reuses a fixed number of threads.

For example, `in_thread(open_file, undo=close_file)` runs `open_file` in the default executor and
returns the file. If the caller is cancelled meanwhile, `in_thread` waits for `open_file`, passes
the file to `close_file`, and only then raises CancelledError.
"""
