"""The ``blixard`` command line, built with typer on the public client library.

Commands are grouped in packages by subject, and `blixard.cli.views` formats results. Start with
`blixard.cli.tree` for the command tree, and `blixard.cli.vm.power` for typical commands. The
docstring of a command function is its ``--help`` text: a summary of at most 60 characters that
begins with a verb, further paragraphs, and an ``Examples:`` block.

``blixard vm start web1`` takes these steps:

1. `blixard.cli.loader` imports the module of that command, and typer parses the arguments.
2. `blixard.cli.base.options` merges the shared options, and asks for confirmation if required.
3. `blixard.cli.base.runner` runs the command's coroutine with a `blixard.cli.base.session.Session`.
4. The command calls `start_vm` on the session's client, and waits until the VM is running.
5. The session prints the result as text, JSON or YAML.

If a call raises BlixardError, `blixard.cli.base.hints` adds a suggestion, and
`blixard.cli.base.failures` determines the exit code.
"""
