#!/bin/bash
#SBATCH --job-name=pi
#SBATCH --ntasks=4
#SBATCH --mem-per-cpu=256M
#SBATCH --time=00:10:00
#SBATCH --output=mpi.out

mpirun ./pi
