#!/bin/sh
# Builds what frameworks on the JVM need in the place of libmesos, from clients/java into target/jvm. With --test,
# frameworks that were built against Mesos 1.11 and 0.28 run with it on real clusters, and PySpark does.
set -eu
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"
target=$(cd "$target" && pwd)

# Older Mavens cannot read the plugins, and a JRE has no compiler.
if ! command -v mvn >/dev/null 2>&1 || ! command -v javac >/dev/null 2>&1; then
    scripts/packages.sh default-jdk-headless maven
fi
maven() {
    mvn --batch-mode --quiet --file clients/java "$@"
}

case ${1:-} in
"")
    maven --projects driver package
    rm -rf "$target/jvm"
    install -D -m 644 clients/java/driver/target/tepui-mesos-driver.jar "$target/jvm/tepui-mesos-driver.jar"
    echo "$target/jvm/tepui-mesos-driver.jar"
    ;;
--test)
    ${CARGO:-cargo} build --bin tepui-master --bin tepui-agent --bin tepui-shim
    # PySpark as it is on PyPI, with its mesos jar; unpacked alone, since making a wheel of it takes minutes.
    spark=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/pyspark
    if [ ! -e "$spark/pyspark-3.5.3" ]; then
        rm -rf "$spark"
        python3 -m venv "$spark" || { scripts/packages.sh python3-venv && python3 -m venv "$spark"; }
        "$spark/bin/pip" install --quiet --disable-pip-version-check setuptools wheel py4j==0.10.9.7
        "$spark/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary :all: \
            --no-build-isolation --dest "$spark/source" pyspark==3.5.3
        tar -xzf "$spark/source/pyspark-3.5.3.tar.gz" -C "$spark/source"
        mv "$spark/source/pyspark-3.5.3" "$spark/"
        rm -r "$spark/source"
    fi
    export TEPUI_BIN="$target/debug" TEPUI_SPARK="$spark"
    maven package
    TEPUI_SPARK="" maven package -Dmesos=0.28.2
    ;;
*)
    echo "jvm: unknown argument '$1'; expected --test or no argument" >&2
    exit 1
    ;;
esac
