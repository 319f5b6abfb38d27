#!/bin/bash -e
#SBATCH -J threads
#SBATCH -p short
#SBATCH -N 1 -n 1
#SBATCH -c 2
#SBATCH --mem-per-cpu=128M
#SBATCH -t 0-01:00
#SBATCH -o logs/%x-%j.out
#SBATCH -e logs/%x-%j.err
##SBATCH --gres=gpu:1

export OMP_NUM_THREADS=$SLURM_CPUS_PER_TASK
srun printenv OMP_NUM_THREADS
echo "a warning" >&2
false
echo "not reached"
