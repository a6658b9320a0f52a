"""RPCs that reach into a guest: the guest agent, the console and the display."""
