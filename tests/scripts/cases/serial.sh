#!/bin/bash
#SBATCH --job-name=serial_test    # Job name
#SBATCH --mail-type=END,FAIL      # Mail events
#SBATCH --mail-user=dana@example.org
#SBATCH --ntasks=1                # Run on a single CPU
#SBATCH --mem=200mb
#SBATCH --time=00:05:00           # hrs:min:sec

echo "$SLURM_JOB_NAME of $PROJECT has $SLURM_NTASKS task and $SLURM_MEM_PER_NODE MB"
echo "errors go to the same file" >&2
[ "$SLURM_SUBMIT_DIR" = "$PWD" ] && echo "it starts where it was submitted"
