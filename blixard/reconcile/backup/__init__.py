"""The control loop that runs backup schedules."""
