# A whole cluster on one node.
include:
  - tepui.master
  - tepui.agent
  - tepui.marathon
  - tepui.chronos
