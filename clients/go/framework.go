package main

import (
	"fmt"
	"log"

	mesos "tepui/api/mesos/v1"
	"tepui/api/mesos/v1/scheduler"
)

const taskCPUs, taskMemory = 0.1, 32.0

// framework decides which calls answer an event. It does no I/O.
type framework struct {
	info                      *mesos.FrameworkInfo
	command                   string
	count, launched, finished int
	// The agent of each task that has not ended, by task ID.
	active map[string]*mesos.AgentID
}

func newFramework(count int, command string) *framework {
	info := &mesos.FrameworkInfo{
		User: new(""),
		Name: new("run-copies"),
		// With the default of 0, the first disconnection would kill every task.
		FailoverTimeout: new(7.0 * 24 * 3600),
	}
	return &framework{info: info, command: command, count: count, active: map[string]*mesos.AgentID{}}
}

func (f *framework) isDone() bool {
	return f.finished == f.count
}

func (f *framework) subscribeCall() *scheduler.Call {
	return &scheduler.Call{
		Type:      scheduler.Call_SUBSCRIBE.Enum(),
		Subscribe: &scheduler.Call_Subscribe{FrameworkInfo: f.info},
	}
}

func (f *framework) handle(event *scheduler.Event) (calls []*scheduler.Call) {
	switch event.GetType() {
	case scheduler.Event_SUBSCRIBED:
		f.info.Id = event.Subscribed.FrameworkId
		calls = append(calls, f.reconcile())
	case scheduler.Event_HEARTBEAT:
		// The master does not answer for a task whose agent has not found it yet, so ask again.
		calls = append(calls, f.reconcile())
	case scheduler.Event_OFFERS:
		for _, offer := range event.Offers.Offers {
			calls = append(calls, f.accept(offer))
		}
	case scheduler.Event_UPDATE:
		calls = f.update(event.Update.Status)
	case scheduler.Event_ERROR, scheduler.Event_UNKNOWN:
		// UNKNOWN with a message reports a rejected call.
		log.Print(event.GetError().GetMessage())
	}
	if f.isDone() {
		calls = append(calls, &scheduler.Call{Type: scheduler.Call_TEARDOWN.Enum()})
	}
	return calls
}

// reconcile asks about every active task. A launch that was lost with a leader comes back as TASK_LOST.
func (f *framework) reconcile() *scheduler.Call {
	body := &scheduler.Call_Reconcile{}
	for id, agent := range f.active {
		task := &scheduler.Call_Reconcile_Task{TaskId: &mesos.TaskID{Value: new(id)}, AgentId: agent}
		body.Tasks = append(body.Tasks, task)
	}
	return &scheduler.Call{Type: scheduler.Call_RECONCILE.Enum(), Reconcile: body}
}

// accept fills an offer with tasks. An ACCEPT without operations declines the offer.
func (f *framework) accept(offer *mesos.Offer) *scheduler.Call {
	free := map[string]float64{}
	for _, resource := range offer.Resources {
		free[resource.GetName()] += resource.GetScalar().GetValue()
	}
	var tasks []*mesos.TaskInfo
	for f.finished+len(f.active) < f.count && free["cpus"] >= taskCPUs && free["mem"] >= taskMemory {
		free["cpus"] -= taskCPUs
		free["mem"] -= taskMemory
		f.launched++
		id := fmt.Sprintf("copy-%d", f.launched)
		f.active[id] = offer.AgentId
		tasks = append(tasks, &mesos.TaskInfo{
			Name:      new("copy"),
			TaskId:    &mesos.TaskID{Value: new(id)},
			AgentId:   offer.AgentId,
			Resources: []*mesos.Resource{scalar("cpus", taskCPUs), scalar("mem", taskMemory)},
			Command:   &mesos.CommandInfo{Value: new(f.command)},
		})
	}
	body := &scheduler.Call_Accept{OfferIds: []*mesos.OfferID{offer.Id}}
	if len(tasks) > 0 {
		launch := &mesos.Offer_Operation_Launch{TaskInfos: tasks}
		body.Operations = []*mesos.Offer_Operation{{Type: mesos.Offer_Operation_LAUNCH.Enum(), Launch: launch}}
	}
	return &scheduler.Call{Type: scheduler.Call_ACCEPT.Enum(), Accept: body}
}

// update counts a task's end once, since updates can repeat, and acknowledges every update that has a UUID.
func (f *framework) update(status *mesos.TaskStatus) []*scheduler.Call {
	id, state := status.TaskId.GetValue(), status.GetState()
	hasEnded := state != mesos.TaskState_TASK_STAGING && state != mesos.TaskState_TASK_STARTING &&
		state != mesos.TaskState_TASK_RUNNING
	if hasEnded && f.active[id] != nil {
		delete(f.active, id)
		if state == mesos.TaskState_TASK_FINISHED {
			f.finished++
			log.Printf("finished %d of %d", f.finished, f.count)
		} else {
			log.Printf("retrying after %s: %s", state, status.GetMessage())
		}
	}
	if len(status.Uuid) == 0 {
		return nil
	}
	body := &scheduler.Call_Acknowledge{AgentId: status.AgentId, TaskId: status.TaskId, Uuid: status.Uuid}
	return []*scheduler.Call{{Type: scheduler.Call_ACKNOWLEDGE.Enum(), Acknowledge: body}}
}

func scalar(name string, value float64) *mesos.Resource {
	return &mesos.Resource{Name: &name, Type: mesos.Value_SCALAR.Enum(), Scalar: &mesos.Value_Scalar{Value: &value}}
}
