---
dependencies:
  - setup_image
