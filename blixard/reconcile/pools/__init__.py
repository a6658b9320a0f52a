"""Storage pools on a node. Start with `access`, which every other loop uses to reach a pool."""
