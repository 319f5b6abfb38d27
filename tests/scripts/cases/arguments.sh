#!/bin/bash
#SBATCH --job-name=overridden
#SBATCH --chdir=scratch
#SBATCH --output=%x.log
#SBATCH --time=1-0

printf '[%s]\n' "$@" "$MODE" "$PROJECT" "${PWD##*/}"
#SBATCH --output=too-late.log
