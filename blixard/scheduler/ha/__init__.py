"""The decisions of high availability: when a lease expires, and which VM fails over where."""
