#!/usr/bin/perl
#SBATCH --job-name=words
#SBATCH --time=1
#SBATCH --export=NONE
#SBATCH --output=%x.%u.out
use strict;
use warnings;

print "$ENV{SLURM_JOB_NAME} has ", $ENV{PROJECT} // 'no project', "\n";
