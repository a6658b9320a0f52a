"""Implements Watch, a resumable stream of changes to the cluster's resources.

A *row* is the API view of one resource. All streams with the same tenants and resource kinds share
one `feed.Feed`. The feed's `tracker.Tracker` rebuilds only the rows that a change can affect, and
publishes each result as an immutable `snapshot.Snapshot`. `service.WatchService` sends each caller
the difference between the last snapshot that the caller received and the newest snapshot. `cursor`
computes that difference for a stream that resumes.
"""
