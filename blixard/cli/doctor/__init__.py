"""``blixard doctor``: checks whether a host can run a node, and suggests a remedy per problem.

Start with `blixard.cli.doctor.command`. It collects the host's facts with
`blixard.cli.doctor.gather`, and `blixard.cli.doctor.checks` turns them into findings.
"""
