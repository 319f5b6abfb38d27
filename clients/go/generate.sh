#!/bin/sh
# Generates the stubs of the scheduler API as the module tepui/api, in ./api. It needs go and protoc.
# PROTO names the directory of the .proto files, such as /usr/share/tepui/proto.
set -eu
cd "$(dirname "$0")"
PROTO=${PROTO:-../../proto/proto}
GOBIN=$PWD/bin go install google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
GOBIN=$PWD/bin go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2
PATH=$PWD/bin:$PATH

mkdir -p api
printf 'module tepui/api\ngo 1.27\n' >api/go.mod
protoc -I "$PROTO" --go_out=module=tepui/api:api --go-grpc_out=module=tepui/api:api \
    mesos/v1/mesos.proto mesos/v1/scheduler/scheduler.proto tepui/task/v1/probe.proto tepui/scheduler/v1/scheduler.proto
