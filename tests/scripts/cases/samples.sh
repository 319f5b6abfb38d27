#!/usr/bin/env bash

# One task for each of the chosen samples.
#SBATCH --job-name "align reads"
#SBATCH -a 0,2-3
#SBATCH --output=logs/sample_%3a.txt
#SBATCH --time=10:00

samples=(liver heart brain skin)
echo "$SLURM_JOB_NAME: ${samples[$SLURM_ARRAY_TASK_ID]}"
