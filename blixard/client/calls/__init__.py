"""The methods of AsyncClient, as one mixin class per subject.

Start with `blixard.client.calls.base`, which sends requests, and `blixard.client.calls.vms`.
"""
