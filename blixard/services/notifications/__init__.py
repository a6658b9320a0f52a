"""Implements NotificationService, which manages notification targets."""
