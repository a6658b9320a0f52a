"""The guest agent, the serial console, the display and the guest's clock."""
