#!/bin/sh
# The scenarios of run.sh, inside its namespaces.
# shellcheck disable=SC2016 # The tasks expand their variables.
set -eu
programs=$1 logs=$1/logs examples=$PWD/examples/mpi
# shellcheck source=tests/mpi/cluster.sh
. tests/mpi/cluster.sh

for flavor in $FLAVORS; do
    echo "==> $flavor"
    bin=$programs/$flavor/bin
    MPICH_CC=cc OMPI_CC=cc "$bin/mpicc" -o pi "$examples/pi.c" "-Wl,-rpath,$bin/../lib"
    set -- tepui run --mpi --mem 512 --env "PATH=$bin:/usr/bin:/bin" --file pi
    expect "pi is 3.141593, from 6 ranks" "$@" --instances 3 --cpus 2 -- mpiexec ./pi
    # Two of the hosts have two members.
    expect "pi is 3.141593, from 6 ranks" "$@" --instances 6 --cpus 1 -- mpiexec ./pi
    expect "0 1 2 3 4" "$@" --instances 5 -- sh -c \
        'export NAME=own; mpiexec sh -c "mkdir \$NAME && echo \$TEPUI_TASK_INDEX" | sort | xargs'
    status=0
    "$@" --instances 3 -- mpiexec sh -c 'exit $((TEPUI_TASK_INDEX / 2 * 7))' >"$logs/$flavor-failure" 2>&1 || status=$?
    [ "$status" = 7 ] || fail "a rank's status 7 became $status"
done

if [ "$(uname -m)" = x86_64 ]; then
    echo "==> Intel MPI"
    intel=$programs/impi
    # Its runtime has no compiler, and runs programs that were built with MPICH.
    MPICH_CC=cc "$programs/conda-mpich/bin/mpicc" -o pi "$examples/pi.c" -Wl,--enable-new-dtags
    set -- tepui run --mpi --mem 1024 --file pi --env "PATH=$intel/bin:/usr/bin:/bin" \
        --env "I_MPI_ROOT=$intel" --env "LD_LIBRARY_PATH=$intel/lib" --env FI_PROVIDER=tcp
    expect "pi is 3.141593, from 6 ranks" "$@" --instances 3 --cpus 2 -- mpiexec ./pi
    expect "pi is 3.141593, from 3 ranks" "$@" --instances 3 --cpus 1 -- mpiexec ./pi
else
    echo "==> left out: Intel MPI, which needs x86-64"
fi

echo "==> the example job"
await tepui job list
tepui job create -f "$examples/pi.yaml"
tepui job run pi --wait

echo "==> two jobs that each need three of the four agents, beside a stream of small jobs"
echo '{name: small, command: sleep 2, cpus: 0.5, mem: 32, array: {count: 5000}}' >small.yaml
tepui job create -f small.yaml
await sh -c '[ "$(tepui ps | grep -c small)" -ge 12 ]'
waiters=""
for flavor in mpich openmpi; do
    bin=$programs/conda-$flavor/bin
    cat >job.yaml <<END
name: $flavor
schedule: manual
gang: {count: 3, mpi: true}
cpus: 2
mem: 1024
retries: 0
command: |
  export PATH=$bin:/usr/bin:/bin MPICH_CC=cc OMPI_CC=cc
  mpiexec sh -c 'mpicc -o pi.\$\$ pi.c -Wl,-rpath,$bin/../lib && mv pi.\$\$ pi'
  mpiexec ./pi | grep 'from 6 ranks'
files: [{path: pi.c, source: $examples/pi.c}]
END
    tepui job create -f job.yaml
    timeout 180 tepui job run "$flavor" --wait &
    waiters="$waiters $!"
done
for waiter in $waiters; do
    wait "$waiter" || fail "an MPI job did not succeed"
done
await sh -c 'tepui ps | grep small'

echo "==> tepui run beside that stream"
expect "" tepui run --gang --instances 3 --cpus 2 -- true

echo "==> a job that can never fit"
echo '{name: huge, command: "true", cpus: 2, mem: 32, gang: {count: 5}}' >huge.yaml
tepui job create -f huge.yaml
await sh -c 'tepui job queue | grep "the 4 agents have room for 4"'
echo "mpi: passed"
