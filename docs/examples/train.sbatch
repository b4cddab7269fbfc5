#!/bin/bash
# Runs train.py on three hosts that pool their local disks as a cache. Submit it with: sbatch train.sbatch
# The job inherits your AWS variables, and all hosts must see your home directory.
#SBATCH --nodes=3
#SBATCH --ntasks-per-node=1
#SBATCH --time=04:00:00
# The program gets SIGTERM two minutes before the time limit. The cache keeps running, so it can still save a checkpoint.
#SBATCH --signal=TERM@120

srun weir run --disk /nvme -- python train.py
