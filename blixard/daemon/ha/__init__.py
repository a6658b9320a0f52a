"""Builds the components for high availability: the lease loop, fencing and blixard-guard."""
