# The service scheduler.
{%- from 'tepui/daemon.jinja' import scheduler with context %}

include:
  - tepui.package

{{ scheduler('marathon', 8080) }}
