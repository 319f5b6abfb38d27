#!/bin/sh
# The `srun` of a submitted script: runs a program once for each task, on the job's nodes.
stop() {
    echo "srun: $*" >&2
    exit 2
}

tasks='' nodes='' mpi=''
while [ $# -gt 0 ]; do
    case $1 in
    --) shift && break ;;
    -u | --unbuffered | --exact | --exclusive | --overlap | --kill-on-bad-exit* | -K* | -Q | --quiet | --export=ALL) shift && continue ;;
    --*=*) option=${1%%=*} value=${1#*=} && shift ;;
    --* | -?) [ $# -gt 1 ] || stop "$1 needs a value" && option=$1 value=$2 && shift 2 ;;
    -*) value=${1#-?} && option=${1%"$value"} && shift ;;
    *) break ;;
    esac
    case $option in
    -n | --ntasks) tasks=$value ;;
    -N | --nodes) nodes=$value ;;
    --mpi) mpi=$value ;;
    # A step has all that the job has on its node.
    -c | --cpus-per-task | --mem | --mem-per-cpu | --cpu-bind | --cpu_bind | --hint | -J | --job-name) ;;
    *) stop "$option is not supported; only -n, -N and --mpi are" ;;
    esac
done
[ $# -gt 0 ] || stop "no program given"

per_node=$((SLURM_NTASKS / SLURM_JOB_NUM_NODES))
case ${tasks:-1}:${nodes:-1} in
*[!0-9:]* | 0* | *:0* | *:*:*) stop "-n and -N take a number from 1" ;;
esac
: "${tasks:=$((${nodes:-$SLURM_JOB_NUM_NODES} * per_node))}"
[ "$tasks" -le "$SLURM_NTASKS" ] || stop "$tasks tasks are more than the job's $SLURM_NTASKS"

if [ -z "$mpi" ] && ldd "$(command -v "$1")" 2>/dev/null | grep -q libmpi; then
    mpi=linked
fi
[ "${mpi:-none}" = none ] || exec mpiexec -n "$tasks" "$@"

# Steps that run side by side take turns at the job's tasks.
steps=$MESOS_SANDBOX/.batch/steps
mkdir -p "$steps" || exit
step=0
while ! mkdir "$steps/$step" 2>/dev/null; do
    [ -d "$steps/$step" ] || stop "cannot write to $steps"
    step=$((step + 1))
done

quote() {
    for word; do
        printf "'%s' " "$(printf '%s.' "$word" | sed "s/'/'\\\\''/g; \$s/\\.\$//")"
    done
}

# run_rank RANK PROGRAM [ARGUMENT...]
run_rank() {
    slot=$(((step * tasks + $1) % SLURM_NTASKS))
    # As with -N in Slurm, each of the nodes gets its part.
    [ "${nodes:-1}" = 1 ] || slot=$(($1 * nodes / tasks % SLURM_JOB_NUM_NODES * per_node + $1 % per_node))
    node=$((slot / per_node))
    export SLURM_PROCID="$1" SLURM_NODEID="$node" SLURM_LOCALID=$((slot % per_node)) SLURM_STEP_ID="$step"
    export SLURM_NTASKS="$tasks" SLURM_NPROCS="$tasks" SLURM_STEP_NUM_TASKS="$tasks"
    shift
    [ "$node" != 0 ] || exec "$@"
    exec ${TEPUI_MPI_RSH% rsh} exec "0.0.$((node / 256)).$((node % 256))" "cd $(quote "$PWD")&& exec $(quote "$@")"
}

[ "$tasks" != 1 ] || run_rank 0 "$@"
rank=0 ranks='' status=0
while [ "$rank" -lt "$tasks" ]; do
    run_rank "$rank" "$@" &
    ranks="$ranks $!" rank=$((rank + 1))
done
for process in $ranks; do
    wait "$process"
    own=$?
    [ "$own" -le "$status" ] || status=$own
done
exit "$status"
