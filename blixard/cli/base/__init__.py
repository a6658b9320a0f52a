"""What all commands share: options, the session, output, errors and prompts. Start with
`session`.
"""
