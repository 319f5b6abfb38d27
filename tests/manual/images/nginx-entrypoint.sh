#!/bin/sh
# The original runs configuration scripts here, and starts nginx as root.
exec "$@"
