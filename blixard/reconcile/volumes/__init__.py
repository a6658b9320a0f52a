"""The control loop that creates, grows and removes volume files."""
