#!/bin/bash
#SBATCH --ntasks=2
#SBATCH --cpus-per-task=2
#SBATCH --mem=512M
#SBATCH --time=1:00:00
#SBATCH --output=hybrid.out
#SBATCH --error=/dev/null

cd "$SLURM_SUBMIT_DIR" || exit
export OMP_NUM_THREADS=${SLURM_CPUS_PER_TASK:-1}
echo "$SLURM_NTASKS ranks with $OMP_NUM_THREADS threads"
srun --mpi=pmix ./pi
