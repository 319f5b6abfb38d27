# shellcheck shell=sh
# Starts a submitted script in its directory, with its output in its files. It runs as the script's user.
batch=$MESOS_SANDBOX/.batch
if [ -z "$TEPUI_BATCH_DIR" ]; then
    cd "$MESOS_SANDBOX" || exit
    # These may come from a computer that has nothing in common with this one.
    export SLURM_SUBMIT_DIR="$PWD" PATH="$PATH:/usr/local/bin:/usr/bin:/bin"
    [ -d "$HOME" ] && [ -w "$HOME" ] || export HOME="$PWD"
    mkdir -p -- "$(dirname -- "$TEPUI_BATCH_OUTPUT")" "$(dirname -- "$TEPUI_BATCH_ERROR")"
elif ! cd -- "$TEPUI_BATCH_DIR"; then
    echo "tepui: $SLURM_JOB_USER cannot enter $TEPUI_BATCH_DIR on $HOST; if it is not shared, submit with --send" >&2
    exit 1
fi
[ -z "$TMPDIR" ] || [ -w "$TMPDIR" ] || unset TMPDIR

nodes=$(echo "${TEPUI_TASK_HOSTS:-$HOST:0}" | sed 's/:[0-9]*,/,/g; s/:[0-9]*$//')
export SLURM_JOB_NODELIST="$nodes" SLURM_NODELIST="$nodes"

# The sandbox's path has the colons of the task's ID, so PATH reaches it through a descriptor.
exec 7<"$batch/bin"
export PATH="/proc/$$/fd/7:$PATH"

# MPI must not take the SLURM_ variables for a real Slurm.
export OMPI_MCA_plm=rsh OMPI_MCA_ras=^slurm PRTE_MCA_plm=ssh PRTE_MCA_ras=^slurm HYDRA_RMK=user
if [ -z "$TEPUI_MPI_RSH" ]; then
    echo "localhost slots=$SLURM_NTASKS" >"$batch/hosts"
    export OMPI_MCA_orte_default_hostfile="$batch/hosts" OMPI_MCA_hwloc_base_binding_policy=none
    export PRTE_MCA_prte_default_hostfile="$batch/hosts" PRTE_MCA_hwloc_default_binding_policy=none
    export HYDRA_LAUNCHER=fork
elif grep -q btl_tcp_if_ "$batch/script"; then
    unset OMPI_MCA_btl_tcp_if_include
fi

if [ -z "$TEPUI_BATCH_APPEND" ]; then
    : >"$TEPUI_BATCH_OUTPUT" && : >"$TEPUI_BATCH_ERROR" || exit
fi
echo "tepui: the output goes to $TEPUI_BATCH_OUTPUT in $PWD"
exec "$batch/script" "$@" >>"$TEPUI_BATCH_OUTPUT" 2>>"$TEPUI_BATCH_ERROR"
