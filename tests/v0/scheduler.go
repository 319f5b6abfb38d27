// A framework on mesos-go's v0 drivers, controlled by test_v0.py.
//
// The scheduler reads one JSON command a line and prints one JSON event for each callback.
// The program is the executor if its only argument is "executor".
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"net"
	"os"

	"github.com/gogo/protobuf/proto"
	"github.com/mesos/mesos-go/api/v0/auth"
	"github.com/mesos/mesos-go/api/v0/auth/sasl"
	_ "github.com/mesos/mesos-go/api/v0/auth/sasl/mech/crammd5"
	_ "github.com/mesos/mesos-go/api/v0/detector/zoo"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	util "github.com/mesos/mesos-go/api/v0/mesosutil"
	sched "github.com/mesos/mesos-go/api/v0/scheduler"
)

var loopback = net.IPv4(127, 0, 0, 1)

type fields map[string]interface{}

func emit(event string, details fields) {
	details["event"] = event
	check(json.NewEncoder(os.Stdout).Encode(details))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type scheduler struct{}

func (scheduler) Registered(_ sched.SchedulerDriver, id *mesos.FrameworkID, master *mesos.MasterInfo) {
	emit("registered", fields{"id": id.GetValue(), "port": master.GetPort()})
}

func (scheduler) Reregistered(_ sched.SchedulerDriver, master *mesos.MasterInfo) {
	emit("reregistered", fields{"port": master.GetPort()})
}

func (scheduler) Disconnected(sched.SchedulerDriver) {
	emit("disconnected", fields{})
}

func (scheduler) ResourceOffers(_ sched.SchedulerDriver, offers []*mesos.Offer) {
	for _, offer := range offers {
		cpus := 0.0
		for _, resource := range offer.Resources {
			if resource.GetName() == "cpus" && resource.GetRole() == "*" {
				cpus += resource.GetScalar().GetValue()
			}
		}
		emit("offer", fields{"offer": offer.Id.GetValue(), "agent": offer.SlaveId.GetValue(), "cpus": cpus})
	}
}

func (scheduler) OfferRescinded(_ sched.SchedulerDriver, id *mesos.OfferID) {
	emit("rescinded", fields{"offer": id.GetValue()})
}

func (scheduler) StatusUpdate(_ sched.SchedulerDriver, status *mesos.TaskStatus) {
	details := fields{"task": status.TaskId.GetValue(), "state": status.GetState().String(), "message": status.GetMessage()}
	if status.Reason != nil {
		details["reason"] = status.Reason.String()
	}
	emit("update", details)
}

func (scheduler) FrameworkMessage(_ sched.SchedulerDriver, _ *mesos.ExecutorID, _ *mesos.SlaveID, data string) {
	emit("message", fields{"data": data})
}

func (scheduler) SlaveLost(_ sched.SchedulerDriver, id *mesos.SlaveID) {
	emit("agent_lost", fields{"agent": id.GetValue()})
}

func (scheduler) ExecutorLost(_ sched.SchedulerDriver, _ *mesos.ExecutorID, _ *mesos.SlaveID, status int) {
	emit("executor_lost", fields{"status": status})
}

func (scheduler) Error(_ sched.SchedulerDriver, message string) {
	emit("error", fields{"message": message})
}

type command struct {
	Call, Offer, Agent, Task, Data string
	// A task has either a shell command or the command of its executor.
	Shell, Executor string
}

func resources() []*mesos.Resource {
	return []*mesos.Resource{util.NewScalarResource("cpus", 0.25), util.NewScalarResource("mem", 128)}
}

func (c command) taskInfo() *mesos.TaskInfo {
	task := util.NewTaskInfo(c.Task, util.NewTaskID(c.Task), util.NewSlaveID(c.Agent), resources())
	if c.Executor == "" {
		task.Command = util.NewCommandInfo(c.Shell)
	} else {
		task.Data = []byte(c.Data)
		task.Executor = util.NewExecutorInfo(util.NewExecutorID("executor"), util.NewCommandInfo(c.Executor))
		task.Executor.Resources = resources()
	}
	return task
}

func (c command) run(driver sched.SchedulerDriver) (mesos.Status, error) {
	offers := []*mesos.OfferID{util.NewOfferID(c.Offer)}
	noFilter := &mesos.Filters{RefuseSeconds: proto.Float64(0)}
	switch c.Call {
	case "launch":
		return driver.LaunchTasks(offers, []*mesos.TaskInfo{c.taskInfo()}, noFilter)
	case "decline":
		return driver.DeclineOffer(offers[0], &mesos.Filters{RefuseSeconds: proto.Float64(3600)})
	case "revive":
		return driver.ReviveOffers()
	case "kill":
		return driver.KillTask(util.NewTaskID(c.Task))
	case "message":
		return driver.SendFrameworkMessage(util.NewExecutorID("executor"), util.NewSlaveID(c.Agent), c.Data)
	case "reconcile":
		var statuses []*mesos.TaskStatus
		if c.Task != "" {
			statuses = append(statuses, util.NewTaskStatus(util.NewTaskID(c.Task), mesos.TaskState_TASK_STAGING))
		}
		return driver.ReconcileTasks(statuses)
	case "teardown":
		return driver.Stop(false)
	}
	panic("unknown call " + c.Call)
}

func main() {
	master := flag.String("master", "", "host:port or a zk:// URL")
	id := flag.String("id", "", "the ID of the framework to take over")
	principal := flag.String("principal", "", "the framework's principal")
	secret := flag.String("secret", "", "the secret for CRAM-MD5; without it the driver does not authenticate")
	check(flag.Set("logtostderr", "true"))
	flag.Parse()
	if flag.Arg(0) == "executor" {
		runExecutor()
		return
	}

	config := sched.DriverConfig{
		Scheduler: scheduler{},
		Framework: &mesos.FrameworkInfo{
			Name:            proto.String("v0"),
			Checkpoint:      proto.Bool(true),
			FailoverTimeout: proto.Float64(600),
		},
		Master:           *master,
		HostnameOverride: loopback.String(),
		BindingAddress:   loopback,
		WithAuthContext: func(ctx context.Context) context.Context {
			return sasl.WithBindingAddress(auth.WithLoginProvider(ctx, sasl.ProviderName), loopback)
		},
	}
	if *id != "" {
		config.Framework.Id = util.NewFrameworkID(*id)
	}
	if *principal != "" {
		config.Framework.Principal = principal
	}
	if *secret != "" {
		config.Credential = &mesos.Credential{Principal: principal, Secret: secret}
	}
	driver, err := sched.NewMesosSchedulerDriver(config)
	check(err)
	_, err = driver.Start()
	check(err)
	for commands := json.NewDecoder(os.Stdin); commands.More(); {
		var next command
		check(commands.Decode(&next))
		_, err = next.run(driver)
		check(err)
	}
}
