"""Discovers endpoints through DNS or multicast DNS, or by asking a member for the others.

Start with `blixard.client.discovery.search`. A discovered endpoint is not trusted: the node must
present a TLS certificate that the cluster's CA has signed.
"""
