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
    echo "jvm: mvn or javac is missing; install JDK 25 and Maven 3.10, or newer" >&2
    exit 1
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
    [ -n "${TEPUI_BIN:-}" ] || scripts/build-dev.sh
    spark=$(scripts/pyspark.sh)
    if [ -z "${TEPUI_SPARK_JAVA_HOME:-}" ]; then
        TEPUI_SPARK_JAVA_HOME=/usr/lib/jvm/java-17-openjdk-$(dpkg --print-architecture)
        [ -x "$TEPUI_SPARK_JAVA_HOME/bin/java" ] || scripts/packages.sh openjdk-17-jre-headless
    fi
    export TEPUI_BIN="${TEPUI_BIN:-$target/debug}" TEPUI_SPARK="$spark" TEPUI_SPARK_JAVA_HOME
    maven package
    TEPUI_SPARK="" maven package -Dmesos=0.28.2
    ;;
*)
    echo "jvm: unknown argument '$1'; expected --test or no argument" >&2
    exit 1
    ;;
esac
