"""Makes this host join or leave a cluster.

Start with `blixard.daemon.joining.joiner`, which requests admission, and
`blixard.daemon.joining.staging`, which switches the data directory atomically.
"""
