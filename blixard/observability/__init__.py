"""Provides the daemon's logging and Prometheus metrics.

Start with `blixard.observability.metrics`. Its `Metrics` class owns the registry of one daemon and
includes the metrics for backup stores, backup schedules and replication from the neighbouring
modules. Other packages update the metrics, and `Metrics.render` produces the text for a scrape.

`blixard.observability.logging.configure` sets up logging. A log call then takes these steps:

1. structlog drops the event if it is below the configured level.
2. Processors add the context variables, logger name, level and timestamp.
3. Any traceback is formatted, and `blixard.observability.redaction` hides secrets.
4. The event is rendered as text or JSON and written to standard error. Under journald, each line
   starts with its syslog priority.
"""
