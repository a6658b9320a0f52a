"""Code that all commands share: options, the session, output, errors and prompts.

Start with `blixard.cli.base.session`.
"""
