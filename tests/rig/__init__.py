"""What the system tests share. `run_python` in scripts/lib.sh starts a test with this package on its path.

| Module | Has |
|---|---|
| `commands` | Commands on this machine, alone or in parallel |
| `waiting` | Waiting for a condition |
| `hosts` | Test hosts with systemd, with or without Docker |
| `cluster` | A cluster that `tepui init` and `tepui join` start on them |
| `controller` | A shell that reaches them over SSH, for Ansible |
| `traffic` | HTTP clients that count failed requests |
| `bucket` | An S3 bucket on a test host |
| `growth` | Whether daemons' memory, descriptors, threads and disk level off |
| `stages` | The stages of a test, which its command line selects |
"""

from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
