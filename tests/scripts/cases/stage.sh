#!/bin/sh
#SBATCH --output=stages.txt
#SBATCH --open-mode=append
#SBATCH --time=2

sleep 1
echo "$1"
[ "$1" != fail ]
