#!/bin/sh
# The scenarios of run.sh, inside its namespaces. All hosts share the directory of the logs.
set -eu
programs=$1 logs=$1/logs own=$PWD/tests/scripts examples=$PWD/examples
# shellcheck source=tests/mpi/cluster.sh
. tests/mpi/cluster.sh
await tepui job list
export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 PROJECT=protein-folding

start_slurm() {
    hostname localhost
    mkdir /run/slurm
    head -c 128 /dev/urandom >/run/slurm/key
    chmod 600 /run/slurm/key
    munged --foreground --force --socket=/run/slurm/munge --key-file=/run/slurm/key --pid-file=/run/slurm/munged.pid \
        --seed-file=/run/slurm/seed >"$logs/munged" 2>&1 &
    export SLURM_CONF=/run/slurm/slurm.conf
    cp "$own/slurm.conf" "$SLURM_CONF"
    await test -S /run/slurm/munge
    slurmctld -D >"$logs/slurmctld" 2>&1 &
    slurmd -D >"$logs/slurmd" 2>&1 &
    await sh -c 'sinfo --noheader --format=%t | grep -x idle'
}

submit_to_slurm() {
    sbatch --parsable "$@"
}

submit_to_tepui() {
    tepui submit --shared "$@" 2>>"$logs/warnings"
}

is_slurm_done() {
    [ -z "$(squeue --noheader)" ]
}

is_tepui_done() {
    while read -r id; do
        [ "$(tepui job state --short "$id")" != running ] || return
    done <../tepui.ids
}

# Runs every case in the directory $1, which is the name of the system. IDs in the names of files become "ID".
run_cases() {
    cp -R "$own/cases" "$logs/$1"
    cd "$logs/$1"
    mkdir logs scratch
    mpicc -o pi "$examples/mpi/pi.c"
    system=$1
    submit() {
        "submit_to_$system" "$@" | tee -a "../$system.ids"
    }
    {
        for name in serial threads array samples steps mpi hybrid; do
            submit "$name.sh"
        done
        submit words.pl
        submit --export=ALL,MODE=fast --job-name=renamed arguments.sh 'two words' "it's" ''
        first=$(submit stage.sh prepare)
        second=$(submit --dependency="afterok:$first" --array=1-2 stage.sh compute)
        failing=$(submit --dependency="afterok:$second" stage.sh fail)
        submit --dependency="afterok:$failing" --kill-on-invalid-dep=yes stage.sh never
        submit --dependency="afternotok:$failing" stage.sh clean
    } >/dev/null
    [ "$(wc -l <"../$system.ids")" = 14 ] || fail "$system has refused a script"
    await "is_${system}_done"
    while read -r id; do
        find . -name "*-${id}[._]*" | while read -r file; do
            mv "$file" "$(echo "$file" | sed "s/-$id\([._]\)/-ID\1/")"
        done
    done <"../$system.ids"
}

echo "==> the scripts on Tepui"
run_cases tepui
echo "==> the scripts on Slurm"
start_slurm
run_cases slurm
diff -r "$logs/slurm" "$logs/tepui" || fail "the files differ"
expect "pi is 3.141593, from 4 ranks" cat mpi.out
expect "prepare compute compute fail clean" xargs <stages.txt

echo "==> Snakemake"
mkdir "$logs/workflow"
cd "$logs/workflow"
cp "$own/Snakefile" .
set -- "$programs/snakemake/bin/snakemake" --executor cluster-generic --jobs 4 --seconds-between-status-checks 1 \
    --cluster-generic-submit-cmd 'tepui submit --shared --time 10 -c {threads} --mem {resources.mem_mb}' \
    --cluster-generic-status-cmd 'tepui job state --short' --cluster-generic-cancel-cmd 'tepui job cancel --yes' \
    --default-resources mem_mb=512
"$@" >"$logs/snakemake" 2>&1 || fail "the workflow has failed"
expect "A B C" xargs <all.txt
if "$@" -- broken >"$logs/snakemake-failure" 2>&1; then
    fail "a failed rule went unnoticed"
fi
grep -q 'Error in rule broken' "$logs/snakemake-failure" || fail "the rule was not named"
echo "scripts: passed"
