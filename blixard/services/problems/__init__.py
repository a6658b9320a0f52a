"""The list of the cluster's problems.

`service` gathers the `facts`, and `rules` derives the list from them. Start with `rules`.
"""
