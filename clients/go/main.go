// Command run-copies is a framework on the bare gRPC stubs. It runs a command until it has succeeded COUNT times.
//
//	./generate.sh
//	go run . MASTER[,MASTER...] COUNT COMMAND
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"tepui/api/mesos/v1/scheduler"
	schedulerv1 "tepui/api/tepui/scheduler/v1"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: run-copies MASTER[,MASTER...] COUNT COMMAND")
	}
	count, err := strconv.Atoi(os.Args[2])
	if err != nil || count < 1 {
		log.Fatalf("COUNT: expected a positive number, got %q", os.Args[2])
	}
	if err := run(strings.Split(os.Args[1], ","), newFramework(count, os.Args[3])); err != nil {
		log.Fatal(err)
	}
}

// run follows the leader until the framework is removed, or cannot subscribe.
func run(masters []string, f *framework) error {
	leader := ""
	for attempt := 0; ; attempt++ {
		address := leader
		if address == "" {
			address = masters[attempt%len(masters)]
		}
		trailer, err := subscribe(address, f)
		reason := first(trailer, "tepui-close-reason")
		if reason == "" && err == io.EOF {
			reason = "framework-removed" // The only cause of the status OK. Masters before 0.2.0 do not name it.
		}
		switch {
		case reason == "framework-removed" && f.isDone():
			return nil
		case reason == "framework-removed", reason == "failed-over", reason == "subscription-refused":
			return fmt.Errorf("%s: %s", reason, status.Convert(err).Message())
		case reason == "" && isPermanent(status.Code(err)):
			return err
		}
		log.Printf("no subscription at %s: %v", address, err)
		leader = first(trailer, "tepui-leader")
		// Jitter spreads out the frameworks that lost the same leader.
		time.Sleep(100*time.Millisecond + rand.N(400*time.Millisecond))
	}
}

// subscribe handles the events of one subscription, and returns its trailing metadata and final error.
func subscribe(address string, f *framework) (metadata.MD, error) {
	connection, err := grpc.NewClient(address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// Pings detect a frozen leader. gRPC for Go allows no shorter interval.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 3 * time.Second}))
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "MASTER: %v", err)
	}
	defer connection.Close()
	ctx := metadata.AppendToOutgoingContext(context.Background(), "tepui-wait", "2", "tepui-rejected-calls", "report")
	stream, err := schedulerv1.NewSchedulerClient(connection).Connect(ctx)
	if err != nil {
		return nil, err
	}
	calls := []*scheduler.Call{f.subscribeCall()}
	for {
		for _, call := range calls {
			call.FrameworkId = f.info.Id
			if stream.Send(call) != nil {
				break // The stream has ended, and Recv returns the reason.
			}
		}
		event, err := stream.Recv()
		if err != nil {
			return stream.Trailer(), err
		}
		if event.GetType() == scheduler.Event_SUBSCRIBED {
			log.Printf("subscribed at %s", address)
		}
		calls = f.handle(event)
	}
}

func isPermanent(code codes.Code) bool {
	switch code {
	case codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return true
	}
	return false
}

func first(md metadata.MD, key string) string {
	if values := md.Get(key); len(values) > 0 {
		return values[0]
	}
	return ""
}
