"""Samples the CPU, memory, disk and network usage of a node's host and guests, and keeps a history.

Start with `blixard.usage.recorder`. The rationale is in
docs/design/monitoring.md#usage. Every ten seconds:

1. The recorder reads the counters of the host (`blixard.usage.host`) and, from the hypervisor
   backend, those of the guests.
2. `blixard.usage.rates` turns two readings into a sample. The newest samples stay in memory.
3. A separate thread adds each sample to a file of fixed size (`blixard.usage.history`), whose
   format is in `blixard.usage.rings`.

Nothing is replicated. `blixard.services.usage` asks all nodes and joins their answers.
"""
