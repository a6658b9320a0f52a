---
minor_changes:
  - blixard_notification_target - add ``format`` and ``routing_key`` for Slack, Discord, Teams, ntfy, Gotify and
    PagerDuty.
