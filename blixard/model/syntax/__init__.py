"""Parses and validates values that users enter, without consulting the cluster's state.

Start with `parse` (text to values) and `validate` (the rules for request fields). For example,
`parse` turns the text of ``--memory 2G`` into a number with the help of `sizes`, and the node then
checks that number against the `rule.Rule` of the field.
"""
