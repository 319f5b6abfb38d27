# The job scheduler.
{%- from 'tepui/daemon.jinja' import scheduler with context %}

include:
  - tepui.package

{{ scheduler('chronos', 4400) }}
