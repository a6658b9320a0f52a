"""A domain's files on the host, and helpers that all backends share. Start with `layout`."""
