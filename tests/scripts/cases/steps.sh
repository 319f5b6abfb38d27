#!/bin/bash
#SBATCH --ntasks=4
#SBATCH --mem-per-cpu=64
#SBATCH --time=00:10:00
#SBATCH --output=steps.out

# shellcheck disable=SC2016 # Each task expands them.
srun sh -c 'echo "task $SLURM_PROCID of $SLURM_NTASKS in $PROJECT"' | sort
for part in 1 2 3 4; do
    srun --ntasks=1 --nodes=1 --exact echo "part $part" >"scratch/part$part" &
done
wait
srun -n 2 sh -c 'exit 3' 2>/dev/null
echo "status $?"
