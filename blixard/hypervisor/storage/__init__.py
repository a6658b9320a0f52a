"""Implements `blixard.hypervisor.contract.storage` for directories and for Ceph RBD.

Start with `drivers`, which passes each call to the driver in `directory` or in `rbd`. `copying`
copies a disk from any driver to any other.
"""
