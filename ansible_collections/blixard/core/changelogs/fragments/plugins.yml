---
minor_changes:
  - blixard inventory plugin - ``include`` adds the cluster's nodes as hosts, in the group ``blixard``.
  - blixard inventory plugin - an expired cache is used while the cluster does not answer (``cache_stale_timeout``).
  - blixard inventory plugin - ``guest_connection`` has VMs reached through their guest agent.
  - blixard inventory plugin - options may be templates, and an unknown option gets a warning.
  - Add the event source ``blixard.core.events`` and the rulebook ``blixard.core.drain_failed_disk``.
  - Add ``extensions/audit/event_query.yml`` for indirect node counting in AWX.
bugfixes:
  - blixard inventory plugin - ``ca_file`` and a cache directory are relative to the inventory file.
  - blixard inventory plugin - the cache is no longer used after the endpoint, token or filters have changed.
