---
dependencies:
  - role: tepui.cluster.load_balancer
